package engine_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// A step may answer with a link that it received in an earlier attempt, or with another event. That link must not reach the next step.
func TestPayloadLinks_AnEarlierLinkInAnAnswerIsNotPassedOn(t *testing.T) {
	for _, beside := range []string{"", "data of its own"} {
		Bubble(t, fmt.Sprintf("beside %q", beside), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var links []string
			w.Step("http://s0", func(r *egress.Request) egress.Result {
				links = append(links, r.Event.Get("dataref"))
				if len(links) == 1 {
					return Status(503, "")(r)
				}
				first := r.Event.With(event.Attribute{Name: "dataref", Value: strings.Replace(links[0], "http://", "https://", 1)})
				first.Data = []byte(beside)
				return egress.Result{Status: 200, Reply: first}
			})
			var got [][]byte
			w.Step("http://s1", Reading(func(r *egress.Request, data []byte) egress.Result {
				if ref := r.Event.Get("dataref"); ref != "" {
					t.Errorf("event %s leads to %.60s", r.Event.ID, ref)
				}
				got = append(got, data)
				return egress.Result{Status: 202}
			}))
			w.Apply(Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
				s.Subscriber.Reference = i == 0
				s.Policy = egress.Policy{Retry: 1, Delay: LinkTTL / 8}
			})...)
			one, two := RandomBytes(1, 10*Threshold), RandomBytes(2, 20*Threshold)
			w.Publish("c0", w.Large("1", one))
			w.Sleep(LinkTTL / 2)
			w.Publish("c0", w.Large("2", two)) // the step answers with the link of event 1
			w.Sleep(LinkTTL / 4)
			if beside != "" {
				one = []byte(beside)
			}
			WantData(t, got, one, one)
		})
	}
}

// An answer with an expired link and no data is a failure of the step. The dead letter holds the step's input.
func TestPayloadLinks_AnExpiredLinkInPlaceOfDataIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		first := ""
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if first == "" {
				first = r.Event.Get("dataref")
			}
			return egress.Result{Status: 200, Reply: r.Event.With(event.Attribute{Name: "dataref", Value: first})}
		})
		var got, letters [][]byte
		w.Step("http://s1", Keeping(&got))
		w.Step("http://sink", Keeping(&letters))
		w.Apply(Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			s.Subscriber.Reference = i == 0
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
		})...)
		one, two := RandomBytes(1, 10*Threshold), RandomBytes(2, 20*Threshold)
		w.Publish("c0", w.Large("1", one))
		w.Sleep(2 * LinkTTL)
		w.Publish("c0", w.Large("2", two))
		w.Sleep(LinkTTL)
		WantData(t, got, one)
		WantData(t, letters, two)
	})
}

// The base URL of links may change while the dispatcher runs.
func TestPayloadLinks_UseTheCurrentBaseURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := "http://dispatcher"
		d := NewMemoryPayloads(t, func(c *channel.ClaimsConfig) { c.LinkAt = func() string { return base } })
		w := &PayloadWorld{MemoryPayloads: d}
		w.World = NewWorld(t, func(c *channel.Config) { c.Claims = d.Claims })
		defer w.Stop()
		var links []string
		for i := range 2 {
			w.Step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
				links = append(links, r.Event.Get("dataref"))
				base = "https://dispatcher"
				return PassOn(i)(r)
			})
		}
		w.Apply(Sequence(2, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.Reference = true })...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
		synctest.Wait()
		if len(links) != 2 || !strings.HasPrefix(links[0], "http://") || !strings.HasPrefix(links[1], "https://") {
			t.Errorf("the links are %q", links)
		}
	})
}
