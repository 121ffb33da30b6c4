package livetest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// call makes a request to the dispatcher under the host name of channel c, and returns the response with its body.
func (d *running) call(method, path string, headers ...string) (*http.Response, string) {
	d.w.t.Helper()
	req, err := http.NewRequestWithContext(d.w.t.Context(), method, "http://"+d.address+path, nil)
	if err != nil {
		d.w.t.Fatal(err)
	}
	req.Host = "c-kn-channel." + d.w.namespace + ".svc.cluster.local"
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		d.w.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		d.w.t.Fatal(err)
	}
	return res, string(body)
}

// A caller gets the flow's answer from either dispatcher. The channel is ordered, so only one of the two runs the flow.
func TestEachDispatcherHasTheAnswerOfAFlow(t *testing.T) {
	w := begin(t)
	var busy sync.RWMutex
	step := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		busy.RLock()
		defer busy.RUnlock()
		for name, value := range map[string]string{"Specversion": "1.0", "Id": "answer", "Source": "step", "Type": "t"} {
			rw.Header().Set("Ce-"+name, value)
		}
		fmt.Fprint(rw, "done ", r.Header.Get("Ce-Id"))
	}))
	t.Cleanup(step.Close)
	both := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	w.make("c", v1alpha1.SidestepChannelSpec{Ordering: v1alpha1.PerKey, Carry: []string{"subject"}})
	w.subscribe("c", patient(t, "a", step.URL))
	await.For(t, "the subscription", w.subscribed("c", "a", corev1.ConditionTrue, ""))
	post := func(d *running, id, wait string) (*http.Response, string) {
		return d.call(http.MethodPost, "/", "Ce-Specversion", "1.0", "Ce-Id", id, "Ce-Source", "s", "Ce-Type", "t", "Ce-Subject", "lamp", "Prefer", wait)
	}
	want := func(id string) func(*http.Response, string) {
		return func(res *http.Response, body string) {
			t.Helper()
			if res.StatusCode != http.StatusOK || body != "done "+id || res.Header.Get("Ce-Subject") != "lamp" {
				t.Errorf("%s: got %s, %v, %q", id, res.Status, res.Header, body)
			}
		}
	}
	for _, d := range both {
		want(d.name)(post(d, d.name, "wait=60"))
	}

	busy.Lock()
	res, _ := post(both[0], "slow", "wait=1")
	busy.Unlock()
	both[0].kill()
	w.gone(both[0].name)
	want("slow")(both[1].call(http.MethodGet, res.Header.Get("Location"), "Prefer", "wait=60"))
}

func TestAFlowAwaitsAnotherFlow(t *testing.T) {
	w := begin(t)
	step := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		for name, value := range map[string]string{"Specversion": "1.0", "Id": "answer", "Source": "step", "Type": "t"} {
			rw.Header().Set("Ce-"+name, value)
		}
		fmt.Fprint(rw, "inner ", r.Header.Get("Ce-Id"))
	}))
	t.Cleanup(step.Close)
	d := w.dispatcher("d-1", "127.0.0.1")
	w.make("inner", v1alpha1.SidestepChannelSpec{})
	w.subscribe("inner", patient(t, "a", step.URL))
	await.For(t, "the inner subscription", w.subscribed("inner", "a", corev1.ConditionTrue, ""))
	w.make("c", v1alpha1.SidestepChannelSpec{AwaitFlows: true})
	w.subscribe("c", patient(t, "b", "http://inner-kn-channel."+w.namespace+".svc.cluster.local"))
	await.For(t, "the outer subscription", w.subscribed("c", "b", corev1.ConditionTrue, ""))
	res, body := d.call(http.MethodPost, "/", "Ce-Specversion", "1.0", "Ce-Id", "1", "Ce-Source", "s", "Ce-Type", "t", "Prefer", "wait=60")
	if res.StatusCode != http.StatusOK || body != "inner 1" {
		t.Errorf("got %s, %q, want the inner flow's answer", res.Status, body)
	}
}

func TestAChannelCarriesNoAttributeThatBelongsToOneEvent(t *testing.T) {
	w := begin(t)
	for name, says := range map[string]string{"id": "belongs to a single event", "order-id": "should match"} {
		c := &v1alpha1.SidestepChannel{Spec: v1alpha1.SidestepChannelSpec{Carry: []string{"subject", name}}}
		c.Namespace, c.Name = w.namespace, "c"
		if err := w.client.Create(t.Context(), c); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), says) {
			t.Errorf("carry %s: got %v, want a refusal that says %q", name, err, says)
		}
	}
}
