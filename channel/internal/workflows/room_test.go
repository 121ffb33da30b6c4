package workflows

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/enginetest"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// fakeTask is a task whose calls all get 503.
type fakeTask struct {
	*enginetest.Task
	enginetest.Reporter
	unused
	shares    *engine.MemoryShares
	workspace engine.Workspace
	attempts  []int // the attempt number of each call
}

// unused stands in for a TaskWriter whose methods these tests never call.
type unused struct{ TaskWriter }

func (t *fakeTask) Workspace() *engine.Workspace { return &t.workspace }

func (t *fakeTask) Holder(s *flow.Step) *engine.MemoryHolder {
	return &engine.MemoryHolder{Shares: t.shares, Step: s.UID, Beside: new(atomic.Int64)}
}

func (t *fakeTask) Begin(_ *flow.Step, _, _, _ string, number int) engine.Attempt {
	t.attempts = append(t.attempts, number)
	return &refusal{hop: flow.Hop{Event: t.State.Event}}
}

type refusal struct {
	engine.Attempt
	hop flow.Hop
}

func (r *refusal) Hop() *flow.Hop { return &r.hop }

func (*refusal) End(*egress.Result) {}

func (*refusal) Send(context.Context, *egress.Request, engine.Link) egress.Result {
	return egress.Result{Status: http.StatusServiceUnavailable, Err: egress.ErrStatus}
}

func TestAStoredRunGoesOnWithItsAttemptsWhicheverReleaseHasStoredIt(t *testing.T) {
	p, err := workflow.Parse([]byte("document: {dsl: 1.0.3, namespace: ns, name: c, version: 1.0.0}\ndo: [a: {call: event, with: {target: a, event: {type: t}}}]"))
	if err != nil {
		t.Fatal(err)
	}
	ownAttempts := regexp.MustCompile(`,"attempts":\{[^}]*\}`)
	for _, where := range []string{"in the run", "in the record", "in an attribute"} {
		synctest.Test(t, func(t *testing.T) {
			eng, s := enginetest.Idle(t, &flow.Subscription{Policy: egress.Policy{Retry: 2}, Workflow: &flow.Workflow{
				Definition: p.Text, Targets: map[string]flow.Destination{"a": {Target: egress.Target{URL: "http://a"}}},
			}})
			rt := New(Deps{
				Engine: eng, Tables: &eng.Tables, Budget: eng.Budget, Observer: eng.Observer, Logger: eng.Warner, Signer: &eng.Signer,
				Claims: eng.Claims, CallLogs: NewCallLogs(eng.Backend, eng.Sides, &eng.Tables, eng.Warner), Runs: new(runs.Registry),
			})
			defer rt.Stop()
			task := &fakeTask{shares: eng.Shares}
			task.Task = enginetest.NewTask(t, eng, s, "1")
			o := rt.Run(task, task, task, task, s)
			for ; o.Verdict == engine.AttemptFailed && len(task.attempts) < 9; o = rt.Run(task, task, task, task, s) {
				run, tried := o.Position.Event, o.Retry.Tried
				if where != "in the run" {
					run = eng.Signer.StoreRun(s.Channel, run, ownAttempts.ReplaceAll(run.Data, nil))
				}
				switch where {
				case "in the record":
					task.State.Tried = tried
				case "in an attribute":
					run = run.With(event.Attribute{Name: triedAttribute, Value: fmt.Sprint(tried.Attempts, " 0")})
				}
				task.State.Event = run
				time.Sleep(time.Until(tried.NotBefore))
			}
			if o.Verdict != engine.Failed || !slices.Equal(task.attempts, []int{1, 2, 3}) {
				t.Errorf("with the count %s it ends with the verdict %d after the attempts %v", where, o.Verdict, task.attempts)
			}
		})
	}
}

func TestARunAndAStepWaitEquallyLongForAKey(t *testing.T) {
	if workflow.Patience != engine.Patience {
		t.Errorf("a run waits %v, and a step %v", workflow.Patience, engine.Patience)
	}
}
