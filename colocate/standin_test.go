package colocate

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestStandIn_GetsTheFirstEventAndSingleSteps(t *testing.T) {
	t.Parallel()
	for _, uid := range []string{"p", "a newer one"} {
		w := newFixture(t, "a", "b")
		a, b := newStep(t, "a"), newStep(t, "b")
		b.answer = func(n int, _ *http.Request) int { return map[int]int{1: http.StatusInternalServerError}[n] }
		last := w.seq[1].Subscriptions[0]
		last.Policy.Retry, last.Subscriber.Identity, last.Subscriber.Audience = 1, "me", "b"
		w.pod("p", nil, a, b)
		w.m.Pods[0].UID, w.m.Pods[0].OnDemand, w.m.Pods[0].StandIn = uid, true, true
		w.apply()
		w.publish(ev("1"))
		used, calls, idle := b, 2, w.steps
		if uid != "p" { // the pod still has the code of an older annotation
			used, calls, idle = w.steps[1], 1, []*step{a, b}
		}
		await.For(t, "the last step", func() bool { return len(used.calls()) == calls })
		first, again := used.calls()[0].Header, used.calls()[calls-1].Header
		if key := first.Get("Idempotency-Key"); key == "" || key != again.Get("Idempotency-Key") || again.Get("Authorization") != "Bearer me-for-b" {
			t.Errorf("%s: the step got %v, and then %v", uid, first, again)
		}
		if len(idle[0].calls())+len(idle[1].calls()) > 0 {
			t.Errorf("%s: the wrong steps were called: %s", uid, w.story())
		}
	}
}

func TestPods_NoticeAMendedSidecarAndGetHTTPLinks(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	e := ev("1")
	e.Data = bytes.Repeat([]byte("x"), 2<<10)
	w.steps[1].answer = func(_ int, r *http.Request) int {
		if link := r.Header.Get("Ce-Dataref"); link != "" {
			if status, data := get(t, link); data != string(e.Data) {
				t.Errorf("%s: %d, with %d bytes", link, status, len(data))
			}
		}
		return 0
	}
	to := w.seq[1].Subscriptions[0].Subscriber
	to.Reference, to.HTTPLink = true, true
	w.pod("p", func(c *sidecar.Config) { c.Claims, c.Inline = t.TempDir(), 1<<10 }, w.steps...)
	w.apply("p")
	d := w.pods.index.Load().holders["ns/a"][0]
	before := *d.usable.Load()
	before.Claims = false // as it was before a restart
	d.usable.Store(&before)
	await.For(t, "a large event in the pod", func() bool {
		w.publish(e)
		w.settled()
		return strings.Contains(w.story(), "step b p colocated 200 by reference")
	})
}

func TestSidecar_IsReadyWhenItsStepsAre(t *testing.T) {
	t.Parallel()
	a, b := newStep(t, "a"), newStep(t, "b")
	a.answer = func(n int, _ *http.Request) int { return map[int]int{1: http.StatusNotFound}[n] }
	p := startPod(t, "p", func(c *sidecar.Config) { c.Ready = map[uint16]string{a.port: "/up", b.port: ""} }, a, b)
	for _, want := range []string{"answers its probe with 404", "ok", "takes no connections"} {
		await.For(t, want, func() bool { _, text := get(t, p.url+"/.sidestep/readyz"); return strings.Contains(text, want) })
		if want == "ok" {
			b.Close()
		}
	}
}

func get(t *testing.T, url string) (status int, body string) {
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get(url)
	if err != nil {
		t.Error(err)
		return 0, ""
	}
	defer res.Body.Close()
	data, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(data)
}
