package colocate

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// twoPods runs the steps a, b and c in the pods p and q, which direct calls know too. It returns the steps by names such as "p/a".
func twoPods(t *testing.T, retry int, answer func(name string, r *http.Request) int) (*fixture, map[string]*step) {
	w, view, steps := newFixture(t, "a", "b", "c"), servers.NewView(slog.New(slog.DiscardHandler)), map[string]*step{}
	t.Cleanup(view.Close)
	w.client.Replicas, w.pods.balancer = view.Replicas, view.Balancer
	if err := view.Use(balance.RoundRobin, false); err != nil {
		t.Fatal(err)
	}
	services := make([]servers.Service, len(w.seq))
	for _, pod := range []string{"p", "q"} {
		for i, c := range w.seq {
			sub := c.Subscriptions[0]
			sub.Policy.Retry, sub.Policy.Delay = retry, egress.NoDelay
			s, name := newStep(t, sub.Name), pod+"/"+sub.Name
			steps[name], s.answer = s, func(_ int, r *http.Request) int { return answer(name, r) }
			services[i].Origins = []egress.Origin{sub.Subscriber.Origin()}
			services[i].Pods = append(services[i].Pods, servers.Pod{ID: pod, Name: pod, Address: s.Listener.Addr().String()})
		}
		w.pod(pod, nil, steps[pod+"/a"], steps[pod+"/b"], steps[pod+"/c"])
	}
	view.Set(services)
	w.apply("p", "q")
	return w, steps
}

func TestBlame_ChainsAndRetriesAvoidAPodWithABrokenStep(t *testing.T) {
	t.Parallel()
	for _, broken := range []string{"p/a", "p/b", "p/c"} {
		t.Run(broken, func(t *testing.T) {
			w, steps := twoPods(t, 1, func(name string, _ *http.Request) int { return map[string]int{broken: http.StatusNotFound}[name] })
			for i := range 30 {
				w.publish(ev(fmt.Sprint(i)))
				w.settled()
			}
			if bad, good := len(steps[broken].calls()), len(steps["q"+broken[1:]].calls()); bad > 5 || good != 30 {
				t.Errorf("the broken step got %d calls and its replica %d, want at most 5, and all 30 events", bad, good)
			}
		})
	}
}

func TestBlame_OneBadEventPutsNoPodOutOfChains(t *testing.T) {
	t.Parallel()
	w, steps := twoPods(t, 12, func(_ string, r *http.Request) int {
		if r.Header.Get("ce-id") == "bad" {
			panic(http.ErrAbortHandler)
		}
		return 0
	})
	for _, id := range strings.Fields("bad 1 2 3 4") {
		w.publish(ev(id))
		w.settled()
	}
	if got := []int{len(steps["p/c"].calls()), len(steps["q/c"].calls())}; slices.Contains(got, 0) {
		t.Errorf("the pods got %v of the good events", got)
	}
}
