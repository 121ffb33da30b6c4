package engine_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// newSpoolWorld returns a relayWorld whose answers are buffered on disk, and whose steps start before an event is stored.
func newSpoolWorld(t *testing.T) *relayWorld {
	size := answerSizes[1]
	size.budget = 3 << 20
	w := newRelayWorld(t, size, func(c *channel.ClaimsConfig) { c.SpoolDir = t.TempDir() })
	w.beginsEarly = true
	return w
}

func withSpool(t *testing.T, name string, test func(w *relayWorld)) {
	t.Helper()
	Bubble(t, name, func(t *testing.T) {
		w := newSpoolWorld(t)
		defer w.close()
		test(w)
	})
}

// upload posts an event to ingress, with an announced length, and returns the status.
func (w *relayWorld) upload(id string, data []byte, length int) int {
	r := httptest.NewRequest(http.MethodPost, "/ns/c0", bytes.NewReader(data))
	r.ContentLength = int64(length)
	r.Header = http.Header{"Ce-Specversion": {"1.0"}, "Ce-Id": {id}, "Ce-Source": {"s"}, "Ce-Type": {"t"}}
	answer := httptest.NewRecorder()
	(&ingress.Handler{Dispatcher: w.Dispatcher, Budget: w.Dispatcher.Budget, MaxEventBytes: 1 << 20, Payloads: w.Claims}).ServeHTTP(answer, r)
	return answer.Code
}

func (w *relayWorld) wantUpload(data []byte, length, want int) {
	w.t.Helper()
	if got := w.upload("1", data, length); got != want {
		w.t.Errorf("the sender got %d, want %d", got, want)
	}
}

// slowPuts delays each payload write beyond recordTimeout. The write then calls w.want(meanwhile), and returns err.
func (w *relayWorld) slowPuts(meanwhile string, err error) {
	w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
		if op != faultstore.Put {
			return nil
		}
		time.Sleep(100 * time.Second)
		w.want(meanwhile)
		return err
	})
}

func behindProxies(table []*channel.Channel) {
	for _, c := range table {
		c.Subscriptions[0].Subscriber.Early = egress.EarlyInPod
	}
}

func TestSpool_StepsGetALargeEventWhileItIsStored(t *testing.T) {
	for name, length := range map[string]int{"with a length": len(answerSizes[1].data), "without": -1} {
		withSpool(t, name, func(w *relayWorld) {
			w.serve(w.answering(), ending(http.StatusAccepted))
			w.connect(0, behindProxies)
			w.slowPuts("s0 1, s1 1", nil)
			w.wantUpload(w.data, length, http.StatusAccepted)
			w.WantObjects(1, "at the 202")
			w.Sleep(time.Hour)
			w.want("s0 1, s1 1")
			w.WantObjects(0, "in the end")
			if n := w.Blobs.Calls(faultstore.Read); n > 0 {
				w.t.Errorf("the store was read %d times", n)
			}
		})
	}
}

func TestSpool_HandlesFailuresWhileALargeEventIsStored(t *testing.T) {
	withSpool(t, "the sender breaks off", func(w *relayWorld) {
		w.serve(ending(http.StatusAccepted))
		w.connect(0)
		w.wantUpload(w.data[:len(w.data)-1], len(w.data), http.StatusBadRequest)
		w.Sleep(time.Hour)
		w.want("")
		w.WantObjects(0, "in the end")
	})
	withSpool(t, "the store fails", func(w *relayWorld) {
		w.serve(ending(http.StatusInternalServerError))
		w.connect(1)
		w.slowPuts("s0 1", claimcheck.ErrUnavailable)
		for range 3 { // all three posts must fail, and only the first may reach the step
			w.wantUpload(w.data, len(w.data), http.StatusServiceUnavailable)
		}
		w.Sleep(time.Hour)
		w.want("s0 1")
	})
	withSpool(t, "the step fails", func(w *relayWorld) {
		var first atomic.Value
		w.serve(func(rw http.ResponseWriter, r *http.Request) {
			key := r.Header.Get("Idempotency-Key")
			if first.CompareAndSwap(nil, key); key == "" || first.Load() != key {
				w.t.Errorf("the key is %q, and was %q", key, first.Load())
			}
			ending(http.StatusInternalServerError)(rw, r)
		})
		w.connect(1, func(c []*channel.Channel) { c[0].Subscriptions[0].Policy.Delay = 10 * time.Minute })
		w.slowPuts("s0 1", nil)
		w.wantUpload(w.data, len(w.data), http.StatusAccepted)
		w.Sleep(time.Hour)
		w.want("s0 2, sink 1")
	})
}

func TestSpool_ALargeEventWaitsForTheStore(t *testing.T) {
	for name, edit := range map[string]func(*relayWorld, *channel.Channel){
		"by the setting":     func(w *relayWorld, _ *channel.Channel) { w.beginsEarly = false },
		"in order":           func(_ *relayWorld, c *channel.Channel) { c.Ordered = true },
		"not repeatable":     func(_ *relayWorld, c *channel.Channel) { c.Subscriptions[0].Unrepeatable = true },
		"by reference":       func(_ *relayWorld, c *channel.Channel) { c.Subscriptions[0].Subscriber.Reference = true },
		"with deduplicate":   func(_ *relayWorld, c *channel.Channel) { c.Deduplicate = time.Hour },
		"the spool is off":   func(w *relayWorld, _ *channel.Channel) { w.Claims.Spool().SetRoom(0) },
		"it fills, half way": func(w *relayWorld, _ *channel.Channel) { w.Claims.Spool().SetRoom(int64(len(w.data))) },
	} {
		withSpool(t, name, func(w *relayWorld) {
			w.serve(ending(http.StatusAccepted))
			w.connect(0, func(c []*channel.Channel) { edit(w, c[0]) })
			w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
				if op == faultstore.Put && len(w.Objects()) == 0 {
					time.Sleep(time.Second)
					w.want("")
				}
				return nil
			})
			w.wantUpload(w.data, -1, http.StatusAccepted)
			w.Sleep(time.Minute)
			w.want("s0 1")
		})
	}
}

func TestSpool_AnAnswerWaitsInTheSpoolForAStepBehindAProxy(t *testing.T) {
	accepting := ending(http.StatusAccepted)
	withoutLength := func(w *relayWorld) http.HandlerFunc {
		return func(rw http.ResponseWriter, r *http.Request) {
			readAll(r)
			w.beginAnswer(rw, r)
			rw.Header().Del("Content-Length")
			_, _ = rw.Write(w.data)
		}
	}
	check := func(w *relayWorld, requests string, puts int, misses uint64) {
		w.t.Helper()
		w.run(1, behindProxies)
		w.want(requests)
		wantPuts(w.PayloadWorld, puts)
		if got := w.Claims.Spool().Misses(); got != misses {
			w.t.Errorf("%d misses, want %d", got, misses)
		}
	}
	withSpool(t, "a chain needs room for two answers", func(w *relayWorld) {
		w.Claims.Spool().SetRoom(2 * int64(len(w.data)))
		w.serve(w.answering(), withoutLength(w), afterReading(len(w.data), pauseFor(time.Millisecond), w.answering()), accepting)
		check(w, "s0 1, s1 1, s2 1, s3 1", 0, 0)
	})
	withSpool(t, "it is stored for a retry and a dead letter", func(w *relayWorld) {
		w.serve(w.answering(), ending(http.StatusInternalServerError))
		check(w, "s0 1, s1 2, sink 1", 1, 0)
	})
	withSpool(t, "it breaks off", func(w *relayWorld) {
		w.serve(inTurn(w.inHalves(breakOff), w.answering()), accepting)
		check(w, "s0 2, s1 1", 0, 0)
	})
	withSpool(t, "there is no room", func(w *relayWorld) {
		w.Claims.Spool().SetRoom(int64(len(w.data)) - 1)
		w.serve(w.answering(), withoutLength(w), accepting)
		check(w, "s0 1, s1 1, s2 1", 1, 2) // neither answer fits in the spool, but they are equal, so only one is stored
	})
	withSpool(t, "after long work it is stored at once", func(w *relayWorld) {
		w.Claims.Spool().SetRoom(1)
		w.serve(afterReading(0, pauseFor(2*time.Second), w.answering()), accepting)
		check(w, "s0 1, s1 1", 1, 0)
	})
	withSpool(t, "between Triggers that share a record", func(w *relayWorld) {
		w.serve(withoutLength(w), accepting)
		w.serveAt("sink", accepting)
		w.Apply(Broker(w.t, channel.Always, [2]string{"s0", "t"}, [2]string{"sink", "t"}, [2]string{"s1", "t>s0"})...)
		w.Publish("b", NewEvent("1"))
		w.Sleep(time.Hour)
		w.want("s0 1, s1 1, sink 1")
		wantPuts(w.PayloadWorld, 0)
	})
}

func TestSpool_AnAnswerWaitsInTheSpoolForAStepThatDoesNotKeepUp(t *testing.T) {
	withSpool(t, "from its beginning", func(w *relayWorld) {
		w.serve(w.answering(), afterReading(1000, pauseFor(time.Second), ending(http.StatusAccepted)))
		w.run(0)
		w.want("s0 1, s1 1")
		wantPuts(w.PayloadWorld, 0)
	})
}
