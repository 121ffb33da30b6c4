package engine_test

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// withEachSize runs a test with answers that are kept in memory, and with answers that are not.
func withEachSize(t *testing.T, test func(w *relayWorld)) {
	t.Helper()
	for _, size := range answerSizes {
		Bubble(t, size.name, func(t *testing.T) {
			w := newRelayWorld(t, size)
			defer w.close()
			test(w)
			if n := w.Dispatcher.Budget.Used(); n != 0 {
				t.Errorf("%d bytes of the budget are in use when nothing is under way", n)
			}
		})
	}
}

// overlap pauses a step in the middle of its answer, and records whether the next step has begun to read by then.
type overlap struct{ reading, seen atomic.Bool }

func (o *overlap) writer(w *relayWorld) http.HandlerFunc {
	return w.inHalves(func() {
		time.Sleep(time.Millisecond)
		o.seen.Store(o.reading.Load())
	})
}

func (o *overlap) reader(then http.HandlerFunc) http.HandlerFunc {
	return afterReading(1000, func() { o.reading.Store(true) }, then)
}

func TestRelay_TheNextStepReadsWhileTheOneBeforeWrites(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		var first, second overlap
		w.serve(first.writer(w), first.reader(second.writer(w)), second.reader(ending(http.StatusAccepted)))
		w.run(0)
		if !first.seen.Load() || !second.seen.Load() {
			w.t.Errorf("the second step read early: %t, the third: %t", first.seen.Load(), second.seen.Load())
		}
		w.want("s0 1, s1 1, s2 1")
		wantPuts(w.PayloadWorld, 0)
		if got := w.Travels(); got != "stored short-circuited short-circuited" {
			w.t.Errorf("the Observer was told of the hops %q", got)
		}
	})
}

func TestRelay_NoStepReadsEarlyForACancelledRun(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		var o overlap
		w.serve(afterReading(0, func() { w.CancelRun("1") }, o.writer(w)), ending(http.StatusAccepted))
		w.run(0)
		w.want("s0 1")
		w.WantNoneLeft()
	})
}

func TestRelay_ATriggersStepReadsWhileTheOneBeforeWrites(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		var o overlap
		w.serve(o.writer(w), o.reader(ending(http.StatusAccepted)))
		w.Apply(Broker(w.t, channel.Always, [2]string{"s0", "t"}, [2]string{"s1", "t>s0"})...)
		w.Publish("b", NewEvent("1"))
		w.Sleep(time.Hour)
		if !o.seen.Load() {
			w.t.Error("the second step did not read early")
		}
		w.want("s0 1, s1 1")
		wantPuts(w.PayloadWorld, 0)
	})
}

func TestRelay_StepsThatAnswerWhileTheyReadFormAPipe(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		var o overlap
		w.serve(o.writer(w), w.piping, w.piping, o.reader(ending(http.StatusAccepted)))
		w.run(0)
		if !o.seen.Load() {
			w.t.Error("the last step did not read while the first one wrote")
		}
		w.want("s0 1, s1 1, s2 1, s3 1")
		wantPuts(w.PayloadWorld, 0)
	})
}

func TestRelay_NoStepReadsEarlyWhereThatIsNotSafe(t *testing.T) {
	first := func(table []*channel.Channel) *channel.Subscription { return table[0].Subscriptions[0] }
	second := func(table []*channel.Channel) *channel.Subscription { return table[1].Subscriptions[0] }
	shadow := &channel.Shadow{Target: egress.Target{URL: "http://sink"}}
	for name, edit := range map[string]func([]*channel.Channel){
		"Never":                         func(c []*channel.Channel) { storing(c) },
		"in order":                      func(c []*channel.Channel) { c[1].Ordered = true },
		"the first must not run twice":  func(c []*channel.Channel) { first(c).Unrepeatable = true },
		"the second must not run twice": func(c []*channel.Channel) { second(c).Unrepeatable = true },
		"the first has a shadow":        func(c []*channel.Channel) { first(c).Shadow = shadow },
		"the second has a shadow":       func(c []*channel.Channel) { second(c).Shadow = shadow },
		"the second has a limit":        func(c []*channel.Channel) { second(c).Subscriber.MaxInFlight = 5 },
	} {
		t.Run(name, func(t *testing.T) {
			withEachSize(t, func(w *relayWorld) {
				var o overlap
				w.serve(o.writer(w), o.reader(ending(http.StatusAccepted)))
				w.run(0, edit)
				if o.seen.Load() || w.whole["s1"] != 1 {
					w.t.Errorf("the second step read early: %t, and got %d events", o.seen.Load(), w.whole["s1"])
				}
			})
		})
	}
}

func TestRelay_AnAnswerAfterLongWorkIsStoredAndNotReadEarly(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		var o overlap
		w.serve(afterReading(0, pauseFor(2*time.Second), o.writer(w)), o.reader(ending(http.StatusAccepted)))
		w.run(0)
		if o.seen.Load() {
			w.t.Error("the second step read early")
		}
		w.want("s0 1, s1 1")
		wantPuts(w.PayloadWorld, 1)
	})
}

func TestRelay_AnAnswerThatBreaksOffIsAFailedAttemptOfItsStep(t *testing.T) {
	cut := func(w *relayWorld) http.HandlerFunc {
		return w.inHalves(func() { time.Sleep(time.Second); breakOff() })
	}
	t.Run("with a retry", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(inTurn(cut(w), w.answering()), w.piping, ending(http.StatusAccepted))
			w.run(1)
			w.want("s0 2, s1 1 cut 1, s2 1 cut 1")
			w.WantNoneLeft()
		})
	})
	t.Run("the early answer of the next step is void", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(cut(w), unread(http.StatusAccepted))
			w.run(0)
			w.want("s0 1, sink 1")
			if len(w.Failed) != 1 || w.Travels() != "stored" {
				w.t.Errorf("failed for good: %q; the Observer was told of the hops %q", w.Failed, w.Travels())
			}
		})
	})
}

// A step fails on a streamed input. If that input was not kept, the earlier steps run again, and the failure uses up no retry.
func TestRelay_AStepThatFailsAfterReadingEarlyGetsTheWholeEventAgain(t *testing.T) {
	t.Run("with its retry", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(w.answering(), w.answering(), inTurn(ending(http.StatusInternalServerError), ending(http.StatusAccepted)))
			w.run(1)
			w.want(pick(w, "s0 1, s1 1, s2 2", "s0 2, s1 2, s2 2"))
			w.WantNoneLeft()
		})
	})
	t.Run("and so does the sink", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(w.answering(), ending(http.StatusBadRequest))
			w.run(3)
			w.want(pick(w, "s0 1, s1 1, sink 1", "s0 2, s1 2, sink 1"))
		})
	})
	t.Run("if its answer is refused", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(w.answering(), w.answering(), ending(http.StatusBadRequest))
			w.run(0, func(c []*channel.Channel) {
				c[1].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://s2"}}
			})
			w.want(pick(w, "s0 1, s1 1, s2 1, sink 1", "s0 2, s1 2, s2 2, sink 1"))
		})
	})
	t.Run("without a repeat if it has not begun to read", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(w.answering(), inTurn(unread(http.StatusInternalServerError), ending(http.StatusAccepted)))
			w.run(1)
			w.want("s0 1, s1 1")
			wantPuts(w.PayloadWorld, 1)
		})
	})
}

func TestRelay_AStepThatRunsAgainForItsAnswerGetsNoNewRetries(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		failing := ending(http.StatusInternalServerError)
		w.serve(inTurn(failing, failing, w.answering(), failing), inTurn(failing, ending(http.StatusAccepted)))
		w.run(2)
		w.want(pick(w, "s0 3, s1 2", "s0 4, s1 1, sink 1"))
	})
}

func TestRelay_AStepMayAnswerBeforeItHasReadAll(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		w.serve(w.inHalves(pauseFor(100*time.Millisecond)), unread(http.StatusAccepted))
		w.run(0)
		w.want("s0 1")
		wantPuts(w.PayloadWorld, 0)
		if got := w.Endings(); len(got) != 1 || got[0] != channel.Completed {
			w.t.Errorf("the records ended as %v", got)
		}
	})
}

func TestRelay_AStepThatTakesOneEventAtATimeMayBeInAFlowTwice(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		slot := make(chan struct{}, 1)
		alone := func(h http.HandlerFunc) http.HandlerFunc {
			return func(rw http.ResponseWriter, r *http.Request) {
				slot <- struct{}{}
				defer func() { <-slot }()
				h(rw, r)
			}
		}
		w.serve(alone(w.answering()), alone(ending(http.StatusAccepted)))
		w.run(0)
		w.want("s0 1, s1 1")
		wantPuts(w.PayloadWorld, pick(w, 0, 1))
		w.WantNoneLeft()
	})
}

func TestRelay_ASlowReaderDoesNotBlockTheStepBefore(t *testing.T) {
	trickle := func(rw http.ResponseWriter, r *http.Request) {
		for n := int64(1); n > 0; time.Sleep(20 * time.Millisecond) {
			n, _ = io.CopyN(io.Discard, r.Body, 8<<10)
		}
		rw.WriteHeader(http.StatusAccepted)
	}
	for name, reader := range map[string]http.HandlerFunc{
		"it stops": afterReading(200<<10, pauseFor(30*time.Second), ending(http.StatusAccepted)), "it trickles": afterReading(200<<10, func() {}, trickle),
	} {
		t.Run(name, func(t *testing.T) {
			withEachSize(t, func(w *relayWorld) {
				var took time.Duration
				var written sync.WaitGroup
				written.Add(1)
				w.serve(func(rw http.ResponseWriter, r *http.Request) {
					defer written.Done()
					began := time.Now()
					w.answering()(rw, r)
					took = time.Since(began)
				}, reader)
				w.run(0)
				if written.Wait(); took > 300*time.Millisecond {
					w.t.Errorf("the first step had to write for %v", took)
				}
				w.want("s0 1, s1 1")
				wantPuts(w.PayloadWorld, pick(w, 0, 1))
				w.WantNoneLeft()
			})
		})
	}
}

func TestRelay_AFullStoreCostsAReaderThatFallsBehindNoAttempt(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		w.Blobs.Down(claimcheck.ErrFull)
		w.serve(w.answering(), inTurn(afterReading(200<<10, pauseFor(time.Second), ending(http.StatusAccepted)), ending(http.StatusAccepted)))
		w.run(0)
		w.want(pick(w, "s0 1, s1 1", "s0 2, s1 1 cut 1"))
	})
}

func TestRelay_ATimeoutDoesNotCountTheWritingOfTheStepBefore(t *testing.T) {
	tight := func(c []*channel.Channel) { c[1].Subscriptions[0].Policy.Timeout = time.Second }
	taking := func(d time.Duration) http.HandlerFunc {
		return func(rw http.ResponseWriter, r *http.Request) {
			readAll(r)
			time.Sleep(d)
			rw.WriteHeader(http.StatusAccepted)
		}
	}
	t.Run("in time", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(w.inHalves(pauseFor(30*time.Second)), taking(900*time.Millisecond))
			w.run(0, tight)
			w.want("s0 1, s1 1")
		})
	})
	t.Run("too late", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			w.serve(w.inHalves(pauseFor(30*time.Second)), taking(1100*time.Millisecond))
			w.run(0, tight)
			w.want(pick(w, "s0 1, s1 1, sink 1", "s0 2, s1 2, sink 1"))
		})
	})
	t.Run("nor does the step's own", func(t *testing.T) {
		withEachSize(t, func(w *relayWorld) {
			impatient := afterReading(200<<10, pauseFor(10*time.Second), unread(http.StatusRequestTimeout))
			w.serve(w.inHalves(pauseFor(30*time.Second)), inTurn(impatient, ending(http.StatusAccepted)))
			w.run(0)
			w.want(pick(w, "s0 1, s1 1", "s0 2, s1 1"))
		})
	})
}

// A Trigger is paused while the previous step's answer is being streamed to it. That request must be aborted.
func TestRelay_AStepThatIsPausedWhileItReadsEarlyNeverGetsTheWholeEvent(t *testing.T) {
	withEachSize(t, func(w *relayWorld) {
		table := func(paused bool) []*channel.Channel {
			c := Broker(w.t, channel.Always, [2]string{"s0", "t"}, [2]string{"s1", "t>s0"})
			c[2].Subscriptions[0].Paused = paused
			return c
		}
		w.serve(w.inHalves(pauseFor(500*time.Millisecond)), ending(http.StatusAccepted))
		w.Apply(table(false)...)
		w.Publish("b", NewEvent("1"))
		w.Sleep(100 * time.Millisecond)
		w.Apply(table(true)...)
		w.Sleep(time.Hour)
		w.want(pick(w, "s0 1, s1 0 cut 1", "s0 2, s1 0 cut 1"))
		w.Apply(table(false)...)
		w.Sleep(time.Hour)
		w.want(pick(w, "s0 1, s1 1 cut 1", "s0 2, s1 1 cut 1"))
	})
}

func TestRelay_AStepBehindAProxyGetsOnlyCompleteAnswers(t *testing.T) {
	for _, early := range []egress.Early{egress.EarlyInPod, egress.EarlyNever} {
		withEachSize(t, func(w *relayWorld) {
			var o overlap
			w.serve(o.writer(w), o.reader(ending(http.StatusAccepted)))
			w.run(0, func(c []*channel.Channel) { c[1].Subscriptions[0].Subscriber.Early = early })
			if o.seen.Load() {
				w.t.Errorf("%v: the second step read early", early)
			}
			w.want("s0 1, s1 1")
		})
	}
}
