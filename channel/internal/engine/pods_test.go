package engine_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// inOnePod gives a world a pod with the first n steps of its sequence.
func inOnePod(w *World, n int) *Pods {
	p := &Pods{World: w, Hold: map[string][]string{}}
	for i := range n {
		p.Hold["p0"] = append(p.Hold["p0"], fmt.Sprint("u", i))
	}
	w.Pods = p
	w.Dispatcher.Close(w.T.Context())
	w.Start()
	return p
}

func TestPods_ColocatedStepsNeedOneExchangeAndOneRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 4)
		defer w.Stop()
		for i := range 4 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Apply(Sequence(4, channel.Colocated, nil)...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		last := w.Called("http://s3")
		if len(last) != 1 || last[0].Event.Type != "t>0>1>2" {
			t.Fatalf("last step saw %+v", last)
		}
		if got := fmt.Sprint(w.Endings(), p.Runs); got != "[completed] [p0:4]" {
			t.Errorf("%s, want one record and one run", got)
		}
		if got := w.Travels(); got != "stored colocated colocated colocated" {
			t.Errorf("the event travelled %s", got)
		}
	})
}

func TestPods_AMixedChainRunsLocallyThenRemotelyThenInAnotherPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 2)
		p.Hold["p1"] = []string{"u3", "u4"}
		defer w.Stop()
		for i := range 5 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Apply(Sequence(5, channel.Always, nil)...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if got := fmt.Sprint(w.Endings(), p.Runs); got != "[completed] [p0:2 p1:2]" {
			t.Errorf("%s", got)
		}
		if got := w.Travels(); got != "stored colocated short-circuited short-circuited colocated" {
			t.Errorf("the event travelled %s", got)
		}
	})
}

func TestPods_TheHopOutOfAPodIsStoredUnlessAllAreShortCircuited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 2)
		p.Hold["p1"] = []string{"u2", "u3"}
		defer w.Stop()
		for i := range 4 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Apply(Sequence(4, channel.Colocated, nil)...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if got := fmt.Sprint(w.Endings(), p.Runs); got != "[completed replied] [p0:2 p1:2]" {
			t.Errorf("%s", got)
		}
	})
}

func TestPods_AnOrderedChannelAndAFanOutEndARun(t *testing.T) {
	for name, edit := range map[string]func(seq []*channel.Channel){
		"ordered": func(seq []*channel.Channel) { seq[1].Ordered = true },
		"never":   func(seq []*channel.Channel) { seq[1].ShortCircuit = channel.Never },
		"fan-out": func(seq []*channel.Channel) {
			seq[1].Subscriptions = append(seq[1].Subscriptions, &channel.Subscription{
				UID: "other", Namespace: "ns", Name: "other", Subscriber: &egress.Target{URL: "http://other"},
			})
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			p := inOnePod(w, 3)
			defer w.Stop()
			for i := range 3 {
				w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
			}
			w.Step("http://other", Accept)
			seq := Sequence(3, channel.Colocated, nil)
			edit(seq)
			w.Apply(seq...)
			w.Publish("c0", NewEvent("1"))
			synctest.Wait()
			if got := fmt.Sprint(p.Runs); got != "[p0:2]" {
				t.Errorf("runs %s, want that of the last two steps", got)
			}
			if n := len(w.Called("http://s2")); n != 1 {
				t.Errorf("the last step was called %d times", n)
			}
		})
	}
}

func TestPods_ABusyPodsEventIsHandedToAnotherPodAndNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 3)
		p.Hold["p1"] = []string{"u2"}
		p.Trouble = func(pod string, k int, answered bool) Trouble {
			if pod == "p0" && k == 2 {
				return PodBusy
			}
			return NoTrouble
		}
		defer w.Stop()
		for i := range 3 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Apply(Sequence(3, channel.Colocated, nil)...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if got := fmt.Sprint(w.Endings(), p.Runs); got != "[completed] [p0:3 p1:1]" {
			t.Errorf("%s", got)
		}
		if got := w.Travels(); got != "stored colocated short-circuited" {
			t.Errorf("the event travelled %s", got)
		}
		delete(p.Hold, "p1")
		w.Publish("c0", NewEvent("2"))
		synctest.Wait()
		// No other pod can run the step, so the event is stored. The previous step does not run again.
		if got := fmt.Sprint(w.Endings()); got != "[completed completed spilled]" {
			t.Errorf("records ended %s", got)
		}
		if a, b := len(w.Called("http://s1")), len(w.Called("http://s2")); a != 2 || b != 2 {
			t.Errorf("the steps were called %d and %d times, want twice each", a, b)
		}
	})
}

// During a rollout, one step of a pod may stop before the others. Its events must go to another pod without using up a retry.
func TestPods_AStepThatIsDownRunsInAnotherPodWithoutUsingAnAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 3)
		p.Hold["p1"] = []string{"u1", "u2"}
		p.Trouble = func(pod string, _ int, answered bool) Trouble {
			if pod == "p0" && !answered && len(w.Called("http://s0")) > len(w.Called("http://s1")) {
				return PodDown
			}
			return NoTrouble
		}
		defer w.Stop()
		for i := range 3 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Apply(Sequence(3, channel.Colocated, nil)...) // no retries, and no dead letter sink
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if got := fmt.Sprint(w.Endings(), p.Runs); got != "[completed] [p0:3 p1:2]" {
			t.Errorf("%s", got)
		}
		delete(p.Hold, "p1")
		w.Publish("c0", NewEvent("2"))
		synctest.Wait()
		// The event is stored in the step's log, and the dispatcher calls the step by its URL.
		if got := fmt.Sprint(w.Endings()); got != "[completed completed replied spilled]" {
			t.Errorf("records ended %s", got)
		}
		for i := range 3 {
			if n := len(w.Called(fmt.Sprintf("http://s%d", i))); n != 2 {
				t.Errorf("step %d was called %d times, want once for each event", i, n)
			}
		}
	})
}

func TestPods_AStepThatIsDownEverywhereIsRetriedAndThenDeadLettered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 3)
		p.Hold["p1"] = p.Hold["p0"]
		p.Trouble = func(_ string, k int, _ bool) Trouble {
			if k == 2 {
				return PodDown
			}
			return NoTrouble
		}
		defer w.Stop()
		for i := range 2 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Step("http://dls", Accept)
		w.Apply(Sequence(3, channel.Colocated, func(_ int, s *channel.Subscription) {
			s.Policy.Retry = 2
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		dead := w.Called("http://dls")
		if len(dead) != 1 || dead[0].Event.Type != "t>0>1" {
			t.Errorf("dead letters %+v, want what entered the last step", dead)
		}
		if a, b := len(w.Called("http://s1")), len(w.Called("http://s2")); a != 1 || b != 3 {
			t.Errorf("the step before was called %d times, and the last one %d; want 1 and 3", a, b)
		}
	})
}

func TestPods_ALongChainIsCheckpointed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		inOnePod(w, 4)
		defer w.Stop()
		for i := range 4 {
			next := PassOn(i)
			w.Step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
				time.Sleep(600 * time.Millisecond)
				return next(r)
			})
		}
		w.Apply(Sequence(4, channel.Colocated, nil)...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(10 * time.Second)
		if got := fmt.Sprint(w.Endings()); got != "[completed replied]" {
			t.Errorf("records ended %s", got)
		}
	})
}

func TestPods_TheStepsOfADeadPodRunAgainWithoutUsingAnAttempt(t *testing.T) {
	for _, k := range []int{0, 1, 2} {
		for _, answered := range []bool{false, true} {
			Bubble(t, fmt.Sprint(k, answered), func(t *testing.T) {
				w := NewWorld(t)
				p := inOnePod(w, 3)
				died := false
				p.Trouble = func(_ string, at int, after bool) Trouble {
					if !died && at == k && after == answered {
						died = true
						return PodDies
					}
					return NoTrouble
				}
				defer w.Stop()
				for i := range 3 {
					w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
				}
				w.Step("http://dls", Accept)
				w.Apply(Sequence(3, channel.Colocated, func(_ int, s *channel.Subscription) {
					s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}} // retries are off, so any counted failure ends up here
				})...)
				w.Publish("c0", NewEvent("1"))
				time.Sleep(time.Minute)
				if n := len(w.Called("http://dls")); n != 0 {
					t.Errorf("%d dead letters", n)
				}
				if n := len(w.Called("http://s2")); n < 1 || n > 2 {
					t.Errorf("the last step was called %d times", n)
				}
				for i := range 3 {
					if n := w.Lag(fmt.Sprintf("c%d", i), fmt.Sprintf("u%d", i)); n != 0 {
						t.Errorf("channel %d: %d records left", i, n)
					}
				}
			})
		}
	}
}

// A step that must not run twice is called directly, not through a sidecar: if a pod dies, nobody knows which of its steps have run.
func TestPods_NeverRunAnUnrepeatableStep(t *testing.T) {
	for at := range 4 {
		Bubble(t, fmt.Sprint(at), func(t *testing.T) {
			w := NewWorld(t)
			p := inOnePod(w, 4)
			p.Trouble = func(_ string, _ int, answered bool) Trouble {
				if answered {
					return PodDies
				}
				return NoTrouble
			}
			defer w.Stop()
			for i := range 4 {
				w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
			}
			w.Apply(Sequence(4, channel.Colocated, func(i int, s *channel.Subscription) { s.Unrepeatable = i == at })...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Minute)
			if n := len(w.Called(fmt.Sprintf("http://s%d", at))); n != 1 {
				t.Errorf("it was called %d times", n)
			}
			if n := len(w.Called("http://s3")); n == 0 {
				t.Error("the last step was not called")
			}
			if len(p.Runs) == 0 {
				t.Error("no step ran in the pod")
			}
		})
	}
}

// A dead letter needs the step's input. If the pod did not return it, the earlier steps run again to recreate it.
func TestPods_AFailedReplyDeadLettersTheStepsInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		p := inOnePod(w, 2)
		p.Trouble = nil
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Reply(func(*event.Event) *event.Event {
			return &event.Event{SpecVersion: "1.0", ID: "big", Source: "s", Type: "t", Data: make([]byte, 2<<20)}
		}))
		w.Step("http://dls", Accept)
		seq := Sequence(3, channel.Colocated, func(_ int, s *channel.Subscription) {
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
		})
		w.Apply(seq...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		dead := w.Called("http://dls")
		if len(dead) != 1 || dead[0].Event.Type != "t>0" || dead[0].Event.Get("knativeerrorcode") != "413" {
			t.Errorf("dead letters %+v, want what entered step 1", dead)
		}
	})
}

// spanCounter counts the spans of calls to steps.
type spanCounter struct{ begun, ended int }

func (c *spanCounter) Begin(h *channel.Hop) (*event.Event, channel.Span) {
	if h.Subscription == nil {
		return h.Event, nil
	}
	c.begun++
	return h.Event, c
}
func (c *spanCounter) Then(*channel.Hop) channel.Span { return c }
func (c *spanCounter) End(*channel.Hop)               { c.ended++ }

func TestPods_ACallThatNoPodTakesHasOneSpan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var spans spanCounter
		pods := new(Pods)
		w := NewWorld(t, func(c *channel.Config) { c.Pods, c.Tracer = pods, &spans })
		defer w.Stop()
		pods.World = w
		w.Step("http://s0", Accept)
		w.Apply(Sequence(1, channel.Colocated, nil)...)
		w.Publish("c0", NewEvent("1"))
		if synctest.Wait(); spans != (spanCounter{1, 1}) {
			t.Errorf("spans: %+v", spans)
		}
	})
}
