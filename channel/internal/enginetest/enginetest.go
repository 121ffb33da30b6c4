// Package enginetest provides fakes for testing a subsystem without a running engine.
package enginetest

import (
	"bytes"
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// Idle returns an unstarted engine with in-memory stores, and its only step, which has the UID "u" and the channel "ns/c".
func Idle(t *testing.T, sub *flow.Subscription) (*engine.Engine, *flow.Step) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key := bytes.Repeat([]byte("k"), 32)
	keys, err := claimcheck.NewKeys(key)
	must(err)
	store, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": memstore.New()}, Current: "main", Keys: keys})
	must(err)
	claims, err := payload.NewClaims(payload.ClaimsConfig{Room: store, LinkBase: "http://dispatcher"})
	must(err)
	eng, err := engine.New(engine.Config{
		Backend: membackend.New(membackend.Options{}), Key: key, Budget: budget.New(engine.DefaultBudget), Claims: claims,
		Observer: noObserver{}, Logger: slog.New(slog.DiscardHandler),
	})
	must(err)
	t.Cleanup(func() { must(eng.Close(context.Background())) })

	sub.UID, sub.Namespace, sub.Name = "u", "ns", "c"
	c := &flow.Channel{Namespace: "ns", Name: "c", Subscriptions: []*flow.Subscription{sub}}
	view, err := flow.NewView(1, &flow.Table{Channels: []*flow.Channel{c}}, nil)
	must(err)
	eng.Tables.Replace(view)
	_, err = eng.Backend.EnsureLog(t.Context(), backend.Log{Name: c.LogName(), Groups: &backend.Groups{{Name: sub.UID}}})
	must(err)
	_, err = eng.Sides.List(t.Context())
	must(err)
	return eng, view.Step(sub.UID)
}

type noObserver struct{}

func (noObserver) Hop(*flow.Hop) {}
func (noObserver) End(*flow.End) {}

// Task fakes the state accessors of engine.Task. A subsystem's tests add any other methods that they need.
type Task struct {
	// State is returned by At. Tests modify it as the engine would after an outcome.
	State engine.LegState
	// Mark is the function passed to the last Checkpoint call.
	Mark func() error

	t     *testing.T
	view  *flow.View
	in    engine.Input
	chain engine.Chain
}

// NewTask stores an event with the given id in the log of s, and returns a Task for it.
func NewTask(t *testing.T, eng *engine.Engine, s *flow.Step, id string) *Task {
	t.Helper()
	e := &event.Event{SpecVersion: "1.0", ID: id, Source: "test", Type: "t", DataContentType: "application/json", Data: []byte("{}")}
	e = flow.NewRun(e, "entry-"+id).On(e)
	rec, err := eng.Codec.Encode(t.Context(), s.Channel, e)
	if err == nil {
		err = eng.Backend.Publish(t.Context(), s.Channel.LogName(), &rec)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &Task{
		State: engine.LegState{Leg: flow.ToStep, Position: engine.Position{Event: e, Travel: flow.Stored}},
		t:     t, view: eng.Tables.Current(), chain: engine.Chain{RepliesLeft: engine.MaxReplies},
		in: engine.Input{
			Record: &backend.Delivery{Record: rec, Stored: time.Now()}, Received: time.Now(), Event: e,
			Log: s.Channel.LogName(), UID: s.UID, Namespace: s.Namespace,
		},
	}
}

func (t *Task) Context() context.Context  { return t.t.Context() }
func (t *Task) Fetching() context.Context { return t.t.Context() }
func (t *Task) View() *flow.View          { return t.view }
func (t *Task) Input() engine.Input       { return t.in }
func (t *Task) AwaitRecord() bool         { return true }
func (t *Task) At() engine.LegState       { return t.State }
func (t *Task) SetEvent(e *event.Event)   { t.State.Event = e }
func (t *Task) Chain() *engine.Chain      { return &t.chain }

func (t *Task) AwaitVersion(*flow.Step, flow.Steps) engine.Outcome { return engine.Outcome{} }

func (t *Task) Checkpoint(_ string, mark func() error) { t.Mark = mark }

// Reporter is a no-op fake of engine.TaskReporter.
type Reporter struct{}

func (Reporter) Hop(_ *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop {
	return &flow.Hop{Leg: leg, Dest: dest, Event: e}
}

func (Reporter) Tell(flow.Hop)                   {}
func (Reporter) Passes(string)                   {}
func (Reporter) Joined(*flow.Step, *event.Event) {}
func (Reporter) Notes() engine.Notes             { return nil }
