package channel_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/history"
)

const recordedSequence = `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {namespace: ns, name: s}, spec: {
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {history: {labels: [datacontenttype]}}},
  steps: [{uri: "http://ok"}, {uri: "http://down", delivery: {retry: 5, backoffDelay: PT2S}}]}}`

func (w *historyWorld) restart(configure func(*channel.Config)) {
	(&payloadWorld{world: w.world}).crash()
	w.backlogFails.Store(nil)
	w.start(configure)
	w.apply(w.channels...)
}

func TestHistoryNumbersTheAttemptsThatABusyStepRefuses(t *testing.T) {
	historyTest(t, "Sequence", recordedSequence, func(w *historyWorld) {
		w.step("http://down", after(time.Millisecond, func(q *egress.Request) egress.Result {
			switch len(w.called("http://down")) {
			case 1, 3, 4:
				return egress.Result{Status: 503, Err: egress.ErrStatus, Busy: true}
			case 2:
				return status(500, "")(q)
			}
			return accept(q)
		}))
		w.publish("s-kn-sequence-0", inputOf("1", "{}"))
		r := w.wantStory(time.Minute, "ok#1=200, down#1=503, down#2=500, down#3=503, down#4=503, down#5=202, completed")
		if r.Retries != 4 || r.Labels["datacontenttype"] != "application/json" {
			w.t.Errorf("got %+v", r.Summary)
		}
	})
}

func TestHistoryHasTheStatusThatAnInnerWorkflowRaised(t *testing.T) {
	for name, tt := range map[string]struct{ tasks, want string }{
		"at once": {"", "call 402, "},
		"late":    {"s: {wait: PT10S}, ", "answer 402, "},
	} {
		yaml := orderWorkflow("", "a: {run: {workflow: {namespace: ns, name: inner, version: 1.0.0}}}") +
			"---\ndocument: {dsl: 1.0.3, namespace: ns, name: inner, version: 1.0.0, metadata: {sidestep.dev/channel: {history: {keep: 0s}}}}\n" +
			"do: [" + tt.tasks + "r: " + raisesDeclined + "]"
		historyTest(t, name, yaml, func(w *historyWorld) {
			w.order("1")
			got := ""
			for _, e := range w.run(time.Minute).Entries {
				for _, s := range e.Steps {
					if s.Error != nil {
						got += fmt.Sprint(s.Kind, " ", s.Status, ", ")
					}
				}
			}
			if got != tt.want {
				w.t.Errorf("the failed steps are %q, want %q", got, tt.want)
			}
		})
	}
}

func TestHistoryDoesNotLengthenARunAfterItsEnd(t *testing.T) {
	wantOneSecond := func(w *historyWorld, status history.Status) {
		if r := w.run(2 * time.Minute); r.Status != status || r.Ended.Sub(r.Started).Round(100*time.Millisecond) != time.Second {
			w.t.Errorf("it is %s after %v, want %s after 1s", r.Status, r.Ended.Sub(r.Started), status)
		}
	}
	historyTest(t, "a drop", orderWorkflow("", "a: "+callOf("no")), func(w *historyWorld) {
		w.step("http://no", after(time.Second, status(400, "")))
		w.order("1")
		time.Sleep(time.Minute)
		w.check(w.d.DropLetters(w.t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
		wantOneSecond(w, history.Faulted)
	})
	for end, more := range map[history.Status]string{history.Completed: "", history.Faulted: ", r: " + raisesDeclined} {
		historyTest(t, "a crash when it has "+string(end), orderWorkflow("", "a: "+callOf("ok")+more), func(w *historyWorld) {
			w.step("http://ok", after(time.Second, accept))
			w.backlogFails.Store(&backend.ErrUnavailable)
			w.away.Store(true)
			w.order("1")
			time.Sleep(3 * time.Second)
			w.restart(w.configure)
			w.away.Store(false)
			wantOneSecond(w, end)
		})
	}
}

func TestHistoryOfAForgottenDeadLetter(t *testing.T) {
	yaml := orderWorkflow("", "a: "+callOf("ok")+", b: "+callOf("no"))
	forget := func(w *historyWorld) {
		w.order("1")
		w.check(w.db.Forget(w.t.Context(), w.run(time.Second).Key))
	}
	historyTest(t, "has its redrive", yaml, func(w *historyWorld) {
		forget(w)
		w.step("http://no", accept)
		w.redriveAll()
		r := w.run(time.Minute)
		if r.Status != history.Completed || r.Calls != 1 {
			w.t.Errorf("got %+v", r.Summary)
		}
		w.check(w.db.Forget(w.t.Context(), r.Key))
	})
	historyTest(t, "lacks its drop", yaml, func(w *historyWorld) {
		forget(w)
		w.check(w.d.DropLetters(w.t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
		if time.Sleep(time.Minute); recordedRuns(w.t, w.db, "") != nil {
			w.t.Error("the run is back")
		}
	})
}

func TestHistoryDoesNotClaimThatAVanishedRunGoesOn(t *testing.T) {
	for name, tt := range map[string]struct{ task, want string }{
		"it has completed": {callOf("ok"), "unknown 0 at "},
		"it has died":      {callOf("no"), "unknown 0 at "},
		"it sleeps":        {"{wait: P1D}", "unfinished"},
		"it listens":       {"{listen: {to: {one: {with: {type: paid}}}}}", "unfinished"},
	} {
		historyTest(t, name, orderWorkflow("", "s: {wait: PT1M}, a: "+tt.task), func(w *historyWorld) {
			w.order("1")
			w.wantStory(time.Second, "wait s time, unfinished")
			w.restart(func(c *channel.Config) { w.configure(c); c.RunHistory = nil })
			time.Sleep(3 * time.Minute)
			w.restart(w.configure)
			if w.wantStory(10*time.Minute, "wait s time, "+tt.want); name == "it has died" {
				w.step("http://no", accept)
				w.redriveAll()
				if r := w.run(time.Minute); r.Status != history.Completed {
					w.t.Errorf("after a redrive: %+v", r.Summary)
				}
			}
		})
	}
}
