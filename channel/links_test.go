package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// A step may answer with a link that it was given another time: with the attempt before, of
// which it has kept the answer, or with another event.
func TestALinkOfAnotherTimeEndsWithItsStepAsWell(t *testing.T) {
	for _, beside := range []string{"", "data of its own"} {
		bubble(t, fmt.Sprintf("beside %q", beside), func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			var links []string
			w.step("http://s0", func(r *egress.Request) egress.Result {
				links = append(links, r.Event.Get("dataref"))
				if len(links) == 1 {
					return status(503, "")(r)
				}
				first := r.Event.With(event.Attribute{Name: "dataref", Value: strings.Replace(links[0], "http://", "https://", 1)})
				first.Data = []byte(beside)
				return egress.Result{Status: 200, Reply: first}
			})
			var got [][]byte
			w.step("http://s1", reading(func(r *egress.Request, data []byte) egress.Result {
				if ref := r.Event.Get("dataref"); ref != "" {
					t.Errorf("event %s leads to %.60s", r.Event.ID, ref)
				}
				got = append(got, data)
				return egress.Result{Status: 202}
			}))
			w.apply(sequence(2, channel.Always, func(i int, s *channel.Subscription) {
				s.Subscriber.Reference = i == 0
				s.Policy = egress.Policy{Retry: 1, Delay: linkTTL / 8}
			})...)
			one, two := randomBytes(1, 10*threshold), randomBytes(2, 20*threshold)
			w.publish("c0", w.large("1", one))
			w.sleep(linkTTL / 2)
			w.publish("c0", w.large("2", two)) // is answered with what the link of event 1 leads to
			w.sleep(linkTTL / 4)
			if beside != "" {
				one = []byte(beside)
			}
			wantData(t, got, one, one)
		})
	}
}

// Where the payload behind such a link is out of reach there is no event to go on with: that
// is a failure of the step, and its dead letter has what the step was sent.
func TestAnExpiredLinkInPlaceOfDataIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		first := ""
		w.step("http://s0", func(r *egress.Request) egress.Result {
			if first == "" {
				first = r.Event.Get("dataref")
			}
			return egress.Result{Status: 200, Reply: r.Event.With(event.Attribute{Name: "dataref", Value: first})}
		})
		var got, letters [][]byte
		w.step("http://s1", keeping(&got))
		w.step("http://sink", keeping(&letters))
		w.apply(sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			s.Subscriber.Reference = i == 0
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
		})...)
		one, two := randomBytes(1, 10*threshold), randomBytes(2, 20*threshold)
		w.publish("c0", w.large("1", one))
		w.sleep(2 * linkTTL)
		w.publish("c0", w.large("2", two))
		w.sleep(linkTTL)
		wantData(t, got, one)
		wantData(t, letters, two)
	})
}

// Where links are served may change while they are handed out.
func TestALinkLeadsToWhereItIsServedNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base := "http://dispatcher"
		d := newMemoryPayloads(t, func(c *channel.ClaimsConfig) { c.LinkAt = func() string { return base } })
		w := &payloadWorld{memoryPayloads: d}
		w.world = newWorld(t, func(c *channel.Config) { c.Claims = d.claims })
		defer w.stop()
		var links []string
		for i := range 2 {
			w.step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
				links = append(links, r.Event.Get("dataref"))
				base = "https://dispatcher"
				return passOn(i)(r)
			})
		}
		w.apply(sequence(2, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.Reference = true })...)
		w.publish("c0", w.large("1", randomBytes(1, 10*threshold)))
		synctest.Wait()
		if len(links) != 2 || !strings.HasPrefix(links[0], "http://") || !strings.HasPrefix(links[1], "https://") {
			t.Errorf("the links are %q", links)
		}
	})
}
