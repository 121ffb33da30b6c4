package standalone

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// priced starts a step that answers with a price, and counts its events.
func priced(t *testing.T, price func(id string) string) (url string, shadowed, all *atomic.Int64) {
	t.Helper()
	shadowed, all = new(atomic.Int64), new(atomic.Int64)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		all.Add(1)
		if r.Header.Get("Sidestep-Shadow") == "true" {
			shadowed.Add(1)
		}
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
		for name, value := range map[string]string{
			"ce-id": r.Header.Get("ce-id") + "-priced", "ce-source": "/prices", "ce-type": "priced", "ce-specversion": "1.0", "content-type": "application/json",
		} {
			w.Header().Set(name, value)
		}
		fmt.Fprintf(w, `{"order": %q, "price": %s}`, r.Header.Get("ce-id"), price(r.Header.Get("ce-id")))
	}))
	t.Cleanup(s.Close)
	return s.URL, shadowed, all
}

// shadowedYAML returns a flow whose first step is a Service with the given annotations, and whose second step is a URL.
func shadowedYAML(price, annotations, last string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Service
metadata:
  name: price
  annotations:
    sidestep.dev/address: %s
%s---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: orders}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps:
  - ref: {apiVersion: v1, kind: Service, name: price}
  - uri: %s
`, price, annotations, last)
}

// A team shadows a step with its next version, inspects the differences, and removes the shadow. The flow is not affected.
func TestANewVersionOfAStepIsTriedBesideTheOldOne(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	last := s.step("last")
	price, _, _ := priced(t, func(string) string { return "10" })
	next, shadowed, all := priced(t, func(id string) string {
		if strings.HasSuffix(id, "3") {
			return "11"
		}
		return "10.0"
	})
	s.write("flow.yaml", shadowedYAML(price, "", last))
	r := s.start()
	const path = "/default/orders-kn-sequence-0"
	r.accept(path, "before")
	s.wantDelivered("last", "before-priced")

	s.write("flow.yaml", shadowedYAML(price, "    sidestep.dev/shadow: "+next+"\n", last))
	r.applied(1)
	var want []string
	for i := range 20 {
		r.accept(path, fmt.Sprint(i))
		want = append(want, fmt.Sprint(i, "-priced"))
	}
	s.wantDelivered("last", want...)
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	var got adminapi.Shadow
	await.For(t, "all to be compared", func() bool {
		shadows, err := api.Shadows(t.Context(), adminapi.Choice{Flow: "orders"}, true)
		if err != nil || len(shadows) != 1 {
			t.Fatalf("shadows are %+v, %v", shadows, err)
		}
		got = shadows[0]
		return got.Compared == 20
	})
	if got.Flow != "default/orders" || got.Shadow != next || got.Different != 2 || got.Failed != 0 || got.StepTook.P50 <= 0 || got.ShadowTook.P99 <= 0 ||
		len(got.Differences) != 2 || got.Differences[1].At != "data.price" || got.Differences[1].Step != "10" || got.Differences[1].Shadow != "11" {
		t.Errorf("the report is %+v", got)
	}
	if some, err := api.Shadows(t.Context(), adminapi.Choice{}, false); err != nil || len(some) != 1 || len(some[0].Differences) != 1 || some[0].Differences[0].At != "data" {
		t.Errorf("without payloads the report is %+v, %v", some, err)
	}
	r.awaitMetric(`sidestep_shadow_events_total{channel="orders-kn-sequence-0",namespace="default",outcome="different",subscription="orders-kn-sequence-0"} 2`)
	if shadowed.Load() != 20 || all.Load() != 20 {
		t.Errorf("of %d events %d told the shadow that it is one", all.Load(), shadowed.Load())
	}

	s.write("flow.yaml", shadowedYAML(price, "", last))
	r.applied(2)
	r.accept(path, "after")
	s.wantDelivered("last", "after-priced")
	if shadows, err := api.Shadows(t.Context(), adminapi.Choice{}, true); err != nil || len(shadows) != 0 || all.Load() != 20 {
		t.Errorf("after its end the shadow has %d events, and the report is %+v, %v", all.Load(), shadows, err)
	}
	for id, n := range s.got("last") {
		if n != 1 {
			t.Errorf("%s came %d times", id, n)
		}
	}
}

// A shadow that hangs or drops the connection neither affects the flow nor delays shutdown.
func TestAShadowThatFailsOrHangsIsNotTheFlowsProblem(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	last := s.step("last")
	price, _, _ := priced(t, func(string) string { return "10" })
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	t.Cleanup(broken.Close)
	s.stall("hung")
	for i, shadow := range []string{broken.URL, s.step("hung")} {
		s.write("flow.yaml", shadowedYAML(price, "    sidestep.dev/shadow: "+shadow+"\n", last))
		r := s.start()
		var ids, want []string
		for k := range 200 {
			ids = append(ids, fmt.Sprint(i, "-", k))
			want = append(want, fmt.Sprint(i, "-", k, "-priced"))
		}
		r.accept("/default/orders-kn-sequence-0", ids...)
		s.wantDelivered("last", want...)
		await.For(t, "all to be settled", r.settled)
		api := &adminapi.Client{URL: r.admin, HTTP: client}
		await.For(t, "the report to say so", func() bool {
			got, err := api.Shadows(t.Context(), adminapi.Choice{}, true)
			if err != nil || len(got) != 1 {
				t.Fatalf("shadows are %+v, %v", got, err)
			}
			return got[0].Compared == 0 && got[0].Failed+got[0].Skipped >= 100
		})
		began := time.Now()
		r.stop()
		if err := r.end(); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > testTimeout/2 {
			t.Errorf("it took %v to stop", took)
		}
	}
}
