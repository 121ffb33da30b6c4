package ingress_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestHandler_AFullStepRefusesSendersButNotItsOwnFlow(t *testing.T) {
	t.Parallel()
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
			w.Header().Set(name, r.Header.Get(name))
		}
	}))
	defer step.Close()
	f := newFixture(t).serve()
	apply := func(firstPaused bool) {
		all := pausedSequence("f", func(s *channel.Subscription) { s.Reply = nil })[:2]
		all[0].MaxBacklog, all[1].MaxBacklog = 100, 1
		first := all[0].Subscriptions[0]
		first.Paused, first.Subscriber.URL, first.Reply = firstPaused, step.URL, &channel.Destination{Target: egress.Target{URL: f.url + "/ns/f-1"}}
		f.apply(all...)
	}
	post := func(name, context string) answer {
		return f.post("order", func(r *http.Request) {
			r.Host, r.URL.Path = "localhost", "/ns/"+name
			r.Header.Set(flow.ContextHeader, context)
		})
	}
	f.makeGroup("ns/f-0", "f-0")
	f.makeGroup("ns/f-1", "f-1")
	apply(true)
	post("f-0", "").want(t, http.StatusAccepted, "")
	stored := int64(1)
	await.For(t, "the second step to be full", func() bool {
		if post("f-1", "").status == http.StatusServiceUnavailable {
			return true
		}
		stored++
		return false
	})
	post("f-0", "").want(t, http.StatusServiceUnavailable, "5", "ns/f-1")
	post("f-1", "run=1;c2lnbmVk").want(t, http.StatusBadRequest, "")
	apply(false)
	await.For(t, "the first step's answer to be stored", func() bool {
		lag, err := f.memory.Lag(t.Context(), "ns/f-1", "f-1")
		return err == nil && lag.Records == stored
	})
}
