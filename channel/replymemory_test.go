package channel_test

import (
	"bytes"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// growing is a step whose answer has the data that came, and one more byte. It is in memory if there is
// room, as a client reads it.
func (w *payloadWorld) growing(i int) func(*egress.Request) egress.Result {
	return reading(func(r *egress.Request, data []byte) egress.Result {
		res := passOn(i)(r)
		data = append(bytes.Clone(data), byte(i))
		res.Reply.Data, res.Reply.Payload = data, nil
		if r.ReplyMemory == nil || !r.ReplyMemory.Take(int64(len(data))) {
			res.Reply.Data, res.Reply.Payload = nil, w.payload(r.ReplyOwner, data)
		}
		return res
	})
}

func (w *payloadWorld) wantPuts(n int) {
	w.world.t.Helper()
	if got := w.vault.Calls(faultstore.Put); got != n {
		w.world.t.Errorf("%d payloads were stored, want %d", got, n)
	}
}

// wantNoneLeft: nothing is left of what was needed on the way.
func (w *payloadWorld) wantNoneLeft() {
	w.world.t.Helper()
	w.sleep(discarded)
	w.wantObjects(0, "later")
	if n := w.d.Budget.Used(); n != 0 {
		w.world.t.Errorf("%d bytes of the budget are in use when nothing is under way", n)
	}
}

func TestLargeAnswersAreStoredOnlyIfSomebodyNeedsThemLater(t *testing.T) {
	const steps = 4
	for name, tt := range map[string]struct {
		mode channel.ShortCircuit
		edit func(w *payloadWorld, i int, s *channel.Subscription)
		puts int
	}{
		"the next step gets it at once": {channel.Always, nil, 1},
		"each hop is stored":            {channel.Never, nil, steps},
		"the next step fails": {channel.Always, func(w *payloadWorld, i int, s *channel.Subscription) {
			if i == 2 {
				w.step(s.Subscriber.URL, failingOnce(w.growing(i)))
			}
		}, 2},
		"the next step wants a link": {channel.Always, func(_ *payloadWorld, i int, s *channel.Subscription) {
			s.Subscriber.Reference = i == 2
		}, 3}, // and the mark of the link
		"the next step must not run twice": {channel.Always, func(_ *payloadWorld, i int, s *channel.Subscription) {
			s.Unrepeatable = i == 3
		}, 4}, // two of them for the intent
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			var got [][]byte
			c := sequence(steps, tt.mode, func(i int, s *channel.Subscription) {
				s.Policy = egress.Policy{Retry: 3}
				w.step(s.Subscriber.URL, w.growing(i))
				if i == steps-1 {
					w.step(s.Subscriber.URL, keeping(&got))
				}
				if tt.edit != nil {
					tt.edit(w, i, s)
				}
			})
			w.apply(c...)
			data := randomBytes(1, 100*threshold)
			w.publish("c0", w.large("1", data))
			w.sleep(discarded / 10)
			if c[2].Subscriptions[0].Subscriber.Reference { // it gets no data, and answers with one byte
				wantData(t, got, []byte{2})
			} else {
				wantData(t, got, append(bytes.Clone(data), 0, 1, 2))
			}
			w.wantPuts(tt.puts)
			if !c[2].Subscriptions[0].Subscriber.Reference { // a link may be used for longer
				w.wantNoneLeft()
			}
		})
	}
}

func failingOnce(step func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	failed := false
	return func(r *egress.Request) egress.Result {
		if !failed {
			failed = true
			return status(http.StatusServiceUnavailable, "")(r)
		}
		return step(r)
	}
}

func TestLargeAnswersAreStoredWhereMemoryIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = 1 << 20 })
		defer w.stop()
		var got [][]byte
		w.step("http://s0", w.growing(0))
		w.step("http://s1", w.growing(1))
		w.step("http://s2", keeping(&got))
		w.apply(sequence(3, channel.Always, nil)...)
		fits, beyond := randomBytes(1, 100<<10), randomBytes(2, 200<<10)
		w.publish("c0", w.large("1", fits))
		synctest.Wait()
		w.wantPuts(1)
		w.publish("c0", w.large("2", beyond))
		synctest.Wait()
		w.wantPuts(1 + 3)
		wantData(t, got, append(fits, 0, 1), append(beyond, 0, 1))
		w.wantNoneLeft()
	})
}

// An answer in memory is a dead letter with all of its data, and one that several Triggers want is
// stored once.
func TestLargeAnswersInMemoryAreWholeWhereverTheyGo(t *testing.T) {
	data := randomBytes(1, 100*threshold)
	bubble(t, "to a dead letter sink", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		var got [][]byte
		w.step("http://s0", w.growing(0))
		w.step("http://s1", status(http.StatusBadRequest, "no"))
		w.step("http://sink", keeping(&got))
		w.apply(sequence(2, channel.Always, func(_ int, s *channel.Subscription) {
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
		})...)
		w.publish("c0", w.large("1", data))
		synctest.Wait()
		wantData(t, got, append(bytes.Clone(data), 0))
	})
	bubble(t, "to several Triggers", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		var got [][]byte
		w.step("http://one", reading(func(r *egress.Request, data []byte) egress.Result {
			res := w.growing(1)(r)
			res.Reply.Type = "b"
			return res
		}))
		w.step("http://two", keeping(&got))
		w.step("http://three", keeping(&got))
		w.apply(broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "b"})...)
		e := w.large("1", data)
		e.Type = "a"
		w.publish("b", e)
		synctest.Wait()
		want := append(bytes.Clone(data), 1)
		wantData(t, got, want, want)
		w.wantPuts(2)
	})
}

// Over HTTP, with and without an announced length.
func TestLargeAnswersOverHTTPStayInMemory(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1 << 20, 5 << 20} {
		for _, announced := range []bool{true, false} {
			t.Run(fmt.Sprint(size, " announced ", announced), func(t *testing.T) {
				t.Parallel()
				w := newWire(t)
				data := randomBytes(1, size)
				answer := func(rw http.ResponseWriter, r *http.Request) {
					if announced {
						rw.Header().Set("Content-Length", strconv.Itoa(size))
					}
					echo(rw, r)
				}
				w.apply(httpFlow(nil, w.server(w.taking(answer)), w.server(w.taking(answer)), w.server(w.taking(accepted)))...)
				w.publish("c0", w.large("1", data))
				for range 3 {
					if a := w.next("a delivery"); a.err != nil || !bytes.Equal(a.data, data) {
						t.Fatalf("%d bytes came, or others than the %d that were sent, %v", len(a.data), size, a.err)
					}
				}
				w.settled(1)
				w.wantPuts(1)
			})
		}
	}
}
