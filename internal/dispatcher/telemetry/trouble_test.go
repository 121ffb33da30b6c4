package telemetry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// logRecorder captures the log lines of a Metrics, with their times.
type logRecorder struct {
	*Metrics
	start time.Time
	lines bytes.Buffer
}

func tell(t *testing.T) *logRecorder {
	t.Helper()
	r := &logRecorder{Metrics: New(prometheus.NewRegistry(), nil), start: time.Now()}
	r.Tell(slog.New(slog.NewTextHandler(&r.lines, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			switch a.Key {
			case slog.TimeKey:
				return slog.String("at", time.Since(r.start).Round(time.Second).String())
			case slog.MessageKey:
				return a
			}
			return slog.Attr{}
		},
	})))
	t.Cleanup(r.Close)
	return r
}

// log returns everything logged so far.
func (r *logRecorder) log() string {
	synctest.Wait()
	return r.lines.String()
}

func (r *logRecorder) want(t *testing.T, lines ...string) {
	t.Helper()
	got := strings.ReplaceAll(strings.TrimSpace(r.log()), `"`, "")
	if want := strings.Join(lines, "\n"); got != want {
		t.Errorf("the log has\n%s\nwant\n%s", got, want)
	}
}

var (
	refusal = egress.Result{Err: fmt.Errorf("post to http://caption/?token=secret: %w: refused", egress.ErrDial)}
	fine    = egress.Result{Status: 202}
)

// attempt reports one attempt to deliver event id at the step "caption".
func (r *logRecorder) attempt(id int, leg channel.Leg, res egress.Result, pause time.Duration) {
	r.Hop(&channel.Hop{
		Leg: leg, Channel: &channel.Channel{Namespace: "default", Name: "pics-kn-sequence-1"},
		Subscription: &channel.Subscription{UID: "u", Namespace: "default", Name: "pics-kn-sequence-1", Step: "caption"},
		Event:        &event.Event{ID: fmt.Sprint(id), Source: "/s"},
		Dest:         "http://caption.default.svc.cluster.local/?token=secret", Result: &res, Pause: pause,
	})
}

func (r *logRecorder) ended(n int, e channel.Ending) {
	for range n {
		r.End(&channel.End{Ending: e, Log: "default/pics-kn-sequence-1", UID: "u"})
	}
}

func TestTroubleIsToldOnceAndWhenItIsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		for range 60 {
			for id := range 12 {
				r.attempt(id, channel.ToStep, refusal, 6*time.Second)
			}
			time.Sleep(6 * time.Second)
		}
		time.Sleep(time.Second / 2)
		for id := range 12 {
			r.attempt(id, channel.ToStep, fine, 0)
		}
		time.Sleep(time.Hour)
		r.want(t,
			"at=1s msg=step caption of default/pics refuses connections; 12 events wait; next try in 5s",
			"at=11s msg=step caption of default/pics refuses connections, for 11s now; 12 events wait; next try in 1s",
			"at=1m11s msg=step caption of default/pics refuses connections, for 1m11s now; 12 events wait; next try in 1s",
			"at=6m1s msg=step caption of default/pics is well again after 6m1s: 12 events got through",
		)
		if n := len(r.trouble.targets) + int(r.trouble.waiting.Total()+r.trouble.failing.Total()); n != 0 || r.trouble.timer != nil {
			t.Errorf("%d things are remembered an hour later", n)
		}
	})
}

// A step that fails briefly now and then must not be logged each time.
func TestShortTroubleDoesNotFillTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		for id := range 2000 {
			r.attempt(id, channel.ToStep, egress.Result{Status: 503, Err: egress.ErrStatus}, 1500*time.Millisecond)
			time.Sleep(1500 * time.Millisecond)
			r.attempt(id, channel.ToStep, fine, 0)
			time.Sleep(1500 * time.Millisecond)
		}
		if n := strings.Count(r.log(), "\n"); n < 2 || n > 2*(2000*3/600+1) {
			t.Errorf("%d lines in %v, want two in ten minutes", n, time.Since(r.start))
		}
	})
}

func TestTheLogNamesTheEventThatFailedForGood(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &logRecorder{Metrics: New(prometheus.NewRegistry(), nil)}
		r.Tell(slog.New(slog.NewTextHandler(&r.lines, nil)))
		t.Cleanup(r.Close)
		r.attempt(1, channel.ToStep, egress.Result{Status: 400, Err: egress.ErrStatus}, 0)
		r.ended(1, channel.Kept)
		r.attempt(2, channel.ToStep, refusal, time.Minute)
		time.Sleep(2 * logInterval)
		if log := r.log(); !strings.Contains(log, "last=1") {
			t.Errorf("the log does not name event 1, but perhaps the event that only waits:\n%s", log)
		}
	})
}

func TestEventsThatFailForGoodAreToldWithTheirReason(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		ending channel.Ending
		want   string
	}{
		{channel.DeadLettered, "sent to the dead letter sink"},
		{channel.Kept, "sidestep dead list shows the dead letters, which stay in the store as there is no dead letter sink"},
		{channel.Dropped, "dropped, as there is no dead letter sink: name one in the step's delivery.deadLetterSink"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := tell(t)
			for id := range 100 {
				r.attempt(id, channel.ToStep, egress.Result{Status: 400, Err: egress.ErrStatus}, 0)
				r.ended(1, tt.ending)
				time.Sleep(110 * time.Millisecond)
			}
			time.Sleep(time.Minute)
			r.want(t,
				"at=1s msg=10 events failed for good, as step caption of default/pics answers 400: "+tt.want,
				"at=11s msg=90 events failed for good, as step caption of default/pics answers 400: "+tt.want,
			)
		})
	}
}

// The TellLost callback must account for every lost event, and is rate-limited like the log.
func TestLostEventsAreToldToWhoWantsToHear(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		of := make(map[bool]int)
		times := 0
		r.TellLost(func(l Lost) {
			times++
			of[l.Kept] += l.Events
			if l.Channel != "default/pics-kn-sequence-1" || l.Subscription != l.Channel || l.Why != "step caption of default/pics answers 500" {
				t.Errorf("told %+v", l)
			}
		})
		for id := range 1000 {
			r.attempt(id, channel.ToStep, egress.Result{Status: 500, Err: egress.ErrStatus}, 0)
			r.ended(1, channel.Kept)
			r.ended(1, channel.Dropped)
			r.ended(1, channel.DeadLettered) // not lost, since a sink received the event
			time.Sleep(time.Second / 10)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if of[true] != 1000 || of[false] != 1000 || times > 20 {
			t.Errorf("told %d times: %d are kept and %d dropped, want 1000 each", times, of[true], of[false])
		}
	})
}

func TestAStepThatFailsWithItsSinkDownIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		r.attempt(1, channel.ToStep, egress.Result{Status: 500, Err: egress.ErrStatus}, 0)
		time.Sleep(10 * time.Millisecond)
		r.attempt(1, channel.ToDeadLetter, refusal, 30*time.Second)
		time.Sleep(5 * time.Second)
		got := r.log()
		for _, want := range []string{
			"step caption of default/pics answers 500; this process knows of no retry",
			"dead letter sink caption of default/pics refuses connections; 1 event waits; next try in 29s",
		} {
			if !strings.Contains(got, want) {
				t.Errorf("%s\nis not in the log:\n%s", want, got)
			}
		}
		if strings.Contains(got, "secret") || strings.Count(got, "\n") != 2 {
			t.Errorf("the log has\n%s", got)
		}
	})
}

// The number of log lines must stay limited even if all steps fail at once.
func TestTroubleEverywhereIsNoFlood(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		for i := range 200 {
			h := sampleHop(i)
			h.Result, h.Pause = &egress.Result{Err: errors.New("down")}, time.Minute
			r.Hop(h)
		}
		time.Sleep(5 * time.Second)
		if n := strings.Count(r.log(), "\n"); n != maxLines+1 {
			t.Errorf("%d lines, want %d", n, maxLines+1)
		}
	})
}

func TestWhatIsRememberedOfTroubleIsBounded(t *testing.T) {
	t.Parallel()
	r := newTrouble(slog.New(slog.DiscardHandler))
	defer r.close()
	h := sampleHop(0)
	r.waiting.Add(h.Channel.Namespace, maxWaiting-10) // pretend that many events already wait at other targets
	h.Result, h.Pause = &egress.Result{Err: errors.New("down")}, time.Minute
	for i := range maxFailingTargets + 10 {
		h.Subscription = &channel.Subscription{UID: fmt.Sprint(i)}
		r.hop(h)
	}
	h.Channel = &channel.Channel{Namespace: "quiet"} // another namespace must still be tracked
	r.hop(h)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting.Total() != maxWaiting+1 || len(r.targets) != maxFailingTargets+1 {
		t.Errorf("%d events and %d steps are remembered", r.waiting.Total(), len(r.targets))
	}
}

// A step counts as recovered even if another process has taken over its waiting events.
func TestWhatGoesOnElsewhereIsForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		r.attempt(1, channel.ToStep, refusal, time.Second)
		r.attempt(2, channel.ToStep, refusal, time.Second)
		time.Sleep(2 * time.Second)
		r.attempt(1, channel.ToStep, fine, 0)
		time.Sleep(5 * time.Minute)
		if got := r.log(); !strings.Contains(got, "is well again") {
			t.Errorf("the log has\n%s", got)
		}
	})
}

func TestNoTroubleCostsNothing(t *testing.T) {
	r := newTrouble(slog.New(slog.DiscardHandler))
	h := sampleHop(1)
	if n := testing.AllocsPerRun(100, func() { r.hop(h) }); n != 0 || len(r.targets) != 0 {
		t.Errorf("%v allocations a hop, %d failing targets", n, len(r.targets))
	}
}

// The log must describe failures in the same words as the CLI and the web UI, and name the new step if a subscription's step changes.
func TestTheLogGivesWholeReasons(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		fail := func(step string, res egress.Result) {
			r.Hop(&channel.Hop{
				Channel: &channel.Channel{Namespace: "default", Name: "pics-kn-sequence-1"}, Subscription: &channel.Subscription{UID: "u", Step: step},
				Event: &event.Event{ID: "1"}, Dest: "http://" + step, Result: &res, Final: true,
			})
			r.ended(1, channel.DeadLettered)
			time.Sleep(5*time.Minute + 100*time.Millisecond)
		}
		fail("caption", egress.Result{Status: 200, Err: fmt.Errorf("%w: invalid CloudEvent: attribute specversion is missing", egress.ErrReply)})
		fail("frame", egress.Result{Err: context.DeadlineExceeded, Body: []byte("no answer within 1s")})
		r.End(&channel.End{Ending: channel.DeadLettered, Cause: channel.StepRemoved, Log: "default/pics-kn-sequence-1", UID: "u"})
		time.Sleep(time.Minute)
		const sink = ": sent to the dead letter sink"
		r.want(t,
			"at=1s msg=1 event failed for good, as step caption of default/pics answers wrongly (specversion is missing in its answer)"+sink,
			"at=5m1s msg=1 event failed for good, as step frame of default/pics gives no answer within 1 s"+sink,
			"at=10m1s msg=1 event failed for good, as the step was removed from default/pics"+sink,
		)
	})
}

func TestTrouble_DoesNotCallAReplacedStepWell(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := tell(t)
		r.attempt(1, channel.ToStep, refusal, time.Second)
		time.Sleep(2 * time.Second)
		r.Hop(&channel.Hop{
			Leg: channel.ToStep, Channel: new(channel.Channel), Subscription: &channel.Subscription{UID: "u"},
			Event: &event.Event{ID: "1", Source: "/s"}, Dest: "http://next", Result: &fine,
		})
		if time.Sleep(2 * time.Second); !strings.Contains(r.log(), "caption of default/pics was changed") {
			t.Error(r.log())
		}
	})
}

func TestAFailedSinkIsNotCalledMissing(t *testing.T) {
	t.Parallel()
	for _, ending := range []channel.Ending{channel.Kept, channel.Dropped} {
		synctest.Test(t, func(t *testing.T) {
			r := tell(t)
			r.attempt(1, channel.ToStep, egress.Result{Status: 400, Err: egress.ErrStatus}, 0)
			r.End(&channel.End{Ending: ending, UID: "u", Subscription: &channel.Subscription{DeadLetter: &channel.Destination{Unrepeatable: true}}})
			time.Sleep(time.Minute)
			if log := r.log(); strings.Contains(log, "no dead letter sink") || !strings.Contains(log, "may have acted") {
				t.Errorf("the log has\n%s", log)
			}
		})
	}
}
