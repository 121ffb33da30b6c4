package engine_test

import (
	"bytes"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// growing returns a step that echoes its data plus one byte. Like the real client, it keeps the answer in memory if the budget allows.
func growing(w *PayloadWorld, i int) func(*egress.Request) egress.Result {
	return Reading(func(r *egress.Request, data []byte) egress.Result {
		res := PassOn(i)(r)
		data = append(bytes.Clone(data), byte(i))
		res.Reply.Data, res.Reply.Payload = data, nil
		if r.ReplyMemory == nil || !r.ReplyMemory.Take(int64(len(data))) {
			res.Reply.Data, res.Reply.Payload = nil, w.Payload(r.ReplyOwner, data)
		}
		return res
	})
}

func wantPuts(w *PayloadWorld, n int) {
	w.World.T.Helper()
	if got := w.Blobs.Calls(faultstore.Put); got != n {
		w.World.T.Errorf("%d payloads were stored, want %d", got, n)
	}
}

func TestLargeAnswers_AreStoredOnlyIfNeededLater(t *testing.T) {
	const steps = 4
	for name, tt := range map[string]struct {
		mode channel.ShortCircuit
		edit func(w *PayloadWorld, i int, s *channel.Subscription)
		puts int
	}{
		"the next step gets it at once": {channel.Always, nil, 1},
		"each hop is stored":            {channel.Never, nil, steps},
		"the next step fails": {channel.Always, func(w *PayloadWorld, i int, s *channel.Subscription) {
			if i == 2 {
				w.Step(s.Subscriber.URL, failingOnce(growing(w, i)))
			}
		}, 2},
		"the next step wants a link": {channel.Always, func(_ *PayloadWorld, i int, s *channel.Subscription) {
			s.Subscriber.Reference = i == 2
		}, 3}, // includes one put for the empty object that keeps a linked payload from being deleted
		"the next step must not run twice": {channel.Always, func(_ *PayloadWorld, i int, s *channel.Subscription) {
			s.Unrepeatable = i == 3
		}, 4}, // includes two puts that record the start and the end of the unrepeatable call
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var got [][]byte
			c := Sequence(steps, tt.mode, func(i int, s *channel.Subscription) {
				s.Policy = egress.Policy{Retry: 3}
				w.Step(s.Subscriber.URL, growing(w, i))
				if i == steps-1 {
					w.Step(s.Subscriber.URL, Keeping(&got))
				}
				if tt.edit != nil {
					tt.edit(w, i, s)
				}
			})
			w.Apply(c...)
			data := RandomBytes(1, 100*Threshold)
			w.Publish("c0", w.Large("1", data))
			w.Sleep(Discarded / 10)
			if c[2].Subscriptions[0].Subscriber.Reference { // step 2 receives no data, so it answers with one byte
				WantData(t, got, []byte{2})
			} else {
				WantData(t, got, append(bytes.Clone(data), 0, 1, 2))
			}
			wantPuts(w, tt.puts)
			// Skip the check if a step got a link, because a linked payload stays until the link expires.
			if !c[2].Subscriptions[0].Subscriber.Reference {
				w.WantNoneLeft()
			}
		})
	}
}

func failingOnce(step func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	failed := false
	return func(r *egress.Request) egress.Result {
		if !failed {
			failed = true
			return Status(http.StatusServiceUnavailable, "")(r)
		}
		return step(r)
	}
}

func TestLargeAnswers_AreStoredIfMemoryIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = 1 << 20 })
		defer w.Stop()
		var got [][]byte
		w.Step("http://s0", growing(w, 0))
		w.Step("http://s1", growing(w, 1))
		w.Step("http://s2", Keeping(&got))
		w.Apply(Sequence(3, channel.Always, nil)...)
		fits, beyond := RandomBytes(1, 100<<10), RandomBytes(2, 200<<10)
		w.Publish("c0", w.Large("1", fits))
		synctest.Wait()
		wantPuts(w, 1)
		w.Publish("c0", w.Large("2", beyond))
		synctest.Wait()
		wantPuts(w, 1+3)
		WantData(t, got, append(fits, 0, 1), append(beyond, 0, 1))
		w.WantNoneLeft()
	})
}

// An in-memory answer reaches a dead letter sink with all its data. If several Triggers match it, it is stored only once.
func TestLargeAnswers_ReachSinksAndTriggersComplete(t *testing.T) {
	data := RandomBytes(1, 100*Threshold)
	Bubble(t, "to a dead letter sink", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://s0", growing(w, 0))
		w.Step("http://s1", Status(http.StatusBadRequest, "no"))
		w.Step("http://sink", Keeping(&got))
		w.Apply(Sequence(2, channel.Always, func(_ int, s *channel.Subscription) {
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
		})...)
		w.Publish("c0", w.Large("1", data))
		synctest.Wait()
		WantData(t, got, append(bytes.Clone(data), 0))
	})
	Bubble(t, "to several Triggers", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var got [][]byte
		w.Step("http://one", Reading(func(r *egress.Request, data []byte) egress.Result {
			res := growing(w, 1)(r)
			res.Reply.Type = "b"
			return res
		}))
		w.Step("http://two", Keeping(&got))
		w.Step("http://three", Keeping(&got))
		w.Apply(Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "b"})...)
		e := w.Large("1", data)
		e.Type = "a"
		w.Publish("b", e)
		synctest.Wait()
		want := append(bytes.Clone(data), 1)
		WantData(t, got, want, want)
		wantPuts(w, 2)
	})
}

// Large answers must bypass the payload store whether or not they have a Content-Length.
func TestLargeAnswers_StayInMemoryOverHTTP(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1 << 20, 5 << 20} {
		for _, announced := range []bool{true, false} {
			t.Run(fmt.Sprint(size, " announced ", announced), func(t *testing.T) {
				t.Parallel()
				w := newWire(t)
				data := RandomBytes(1, size)
				answer := func(rw http.ResponseWriter, r *http.Request) {
					if announced {
						rw.Header().Set("Content-Length", strconv.Itoa(size))
					}
					echo(rw, r)
				}
				w.Apply(httpFlow(nil, w.server(w.taking(answer)), w.server(w.taking(answer)), w.server(w.taking(accepted)))...)
				w.Publish("c0", w.Large("1", data))
				for range 3 {
					if a := w.next("a delivery"); a.err != nil || !bytes.Equal(a.data, data) {
						t.Fatalf("%d bytes came, or others than the %d that were sent, %v", len(a.data), size, a.err)
					}
				}
				w.settled(1)
				wantPuts(w.PayloadWorld, 1)
			})
		}
	}
}
