package letters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A kept dead letter is sent again past the channel's log, whose other subscriptions have had it:
//
//	<log>//<uid>/dead-letters --> publish to <log>//<uid>/retry-redriven --> settle it in the former
//
// The letter is in one of the two side logs at any time, or for a moment in both: a process that
// dies then leaves a letter that may be sent once more. The side log is read like any side log in
// which events wait.

// lettersAtOnce bounds the letters that are under way from one side log to another.
const lettersAtOnce = 256

// Redrive delivers kept dead letters again, rate of them a second; 0: as fast as the backend takes
// them. Each enters the step that it failed at or, if the step's answer could not be delivered,
// goes on to where that was to go. It has all attempts of the policy again. Letters that fail again
// are kept anew, and are not looked at twice.
//
// It returns when all have been looked at, or with an error when something stops it or ctx ends:
// letters under way are then finished, and the rest stay as they were. tell is called for each
// letter, one at a time.
func (st *Store) Redrive(ctx context.Context, c LetterChoice, rate float64, tell func(LetterProgress)) error {
	act := func(l *letterLog, rec *backend.Delivery, letter *Letter) error {
		return st.sendAgain(l, rec, *letter, &c)
	}
	return st.clear(ctx, &clearing{choice: c, pace: paceOf(rate), progress: progressTeller{tell: tell}, ending: flow.Redriven, act: act})
}

// DropLetters removes kept dead letters. It ends as Redrive does.
func (st *Store) DropLetters(ctx context.Context, c LetterChoice, tell func(LetterProgress)) error {
	return st.clear(ctx, &clearing{choice: c, pace: paceOf(0), progress: progressTeller{tell: tell}, ending: flow.Discarded, act: func(*letterLog, *backend.Delivery, *Letter) error {
		return nil
	}})
}

// clearing takes dead letters out of their side logs.
type clearing struct {
	choice LetterChoice
	pace   *pace
	// act is done with a letter; if it succeeds, the letter is settled.
	act      func(l *letterLog, rec *backend.Delivery, letter *Letter) error
	ending   flow.Ending
	progress progressTeller
}

func (st *Store) clear(ctx context.Context, c *clearing) error {
	ctx, stop := st.untilStopped(ctx)
	defer stop()
	logs, err := st.letterLogs(ctx, &c.choice)
	if err != nil {
		return err
	}
	counts := make([]int64, len(logs))
	for i := range logs {
		lag, err := st.Backend.Lag(ctx, logs[i].name, logs[i].sub.UID)
		if err := backend.IgnoreNotFound(err); err != nil {
			return fmt.Errorf("count the dead letters of %s: %w", &logs[i], err)
		}
		counts[i] = lag.Records
	}
	c.progress.note(func(p *LetterProgress) {
		for _, n := range counts {
			p.Of += n
		}
	})
	left := c.choice.Limit
	for i := range logs {
		if counts[i] == 0 {
			continue
		}
		chosen, err := st.clearLog(ctx, c, &logs[i], counts[i], left)
		if err != nil {
			return fmt.Errorf("dead letters of %s: %w", &logs[i], err)
		}
		if left -= chosen; c.choice.Limit > 0 && left <= 0 {
			break
		}
	}
	return nil
}

// clearLog looks at the first count letters of one side log, and takes out the chosen letters, up
// to most letters. 0: all.
func (st *Store) clearLog(ctx context.Context, c *clearing, l *letterLog, count int64, most int) (chosen int, _ error) {
	o := records.Options{AtOnce: lettersAtOnce, Most: count}
	if c.choice.Fits != nil || l.called != nil || l.chooses != nil || most > 0 {
		o.Only = make(map[backend.Position]bool)
		looked := int64(0)
		for rec, err := range records.All(ctx, st.Backend, l.name, backend.Position{}) {
			if err != nil {
				return 0, err
			}
			if letter := st.letterOf(rec, l); l.has(&c.choice, &letter) {
				o.Only[rec.Position()] = true
			} else {
				c.progress.note(func(p *LetterProgress) { p.Looked++ })
			}
			if looked++; looked == count || len(o.Only) == most && most > 0 {
				break
			}
		}
	}
	err := st.Sides.Carry(ctx, l.name, o, func(ending context.Context, rec *backend.Delivery) error {
		if !c.pace.wait(ending) {
			return context.Cause(ending)
		}
		return st.clearLetter(c, l, rec)
	})
	return len(o.Only), err
}

// clearLetter returns an error other than records.ErrStays only if the next letter would fail as well.
func (st *Store) clearLetter(c *clearing, l *letterLog, rec *backend.Delivery) error {
	letter, began := st.letterOf(rec, l), time.Now()
	err := c.act(l, rec, &letter)
	switch {
	case err == nil:
		st.kept.taken(l.name, int64(rec.Size()))
		c.progress.note(func(p *LetterProgress) {
			p.Looked, p.Done = p.Looked+1, p.Done+1
			p.OrderLost = p.OrderLost || c.ending == flow.Redriven && l.step.Channel.Ordered && rec.Key != ""
		})
		end := flow.End{Ending: c.ending, Log: l.channel, UID: l.sub.UID, Cause: letter.Cause, Event: letter.Event, Took: time.Since(began)}
		if l.step != nil {
			end.Channel, end.Subscription = l.step.Channel, l.sub
		}
		if letter.For != nil {
			end.For = letter.For.Subscription
		}
		st.Observer.End(&end)
		st.record(l.step, rec, c.ending, began)
	case errors.Is(err, errStays), errors.Is(err, event.ErrPayloadGone), errors.Is(err, backend.ErrTooLarge):
		c.progress.note(func(p *LetterProgress) {
			p.Looked, p.Failed = p.Looked+1, p.Failed+1
			if p.Why == nil {
				p.Why = fmt.Errorf("event %s: %w", letter.ID, err)
			}
		})
		return records.ErrStays
	}
	return err
}

// canceller is an Engine that knows cancelled runs. Engine was released without the method.
type canceller interface {
	IsCancelled(s *flow.Step, e *event.Event) bool
}

// renewer is an Engine that runs workflows, likewise.
type renewer interface {
	WithNewest(ctx context.Context, s *flow.Step, run *event.Event, renames map[string]string) (*event.Event, error)
}

// reopener is an Engine that answers callers, likewise.
type reopener interface {
	// Reopen has the location of the event's caller say "no answer yet" instead of the failure.
	Reopen(ctx context.Context, e *event.Event) (undo func())
}

// recorder is an Engine that keeps history, likewise.
type recorder interface {
	LetterLeft(s *flow.Step, e *event.Event, kept time.Time, how flow.Ending, at time.Time)
}

// record tells history that a dead letter of s, which may be nil, leaves the store.
func (st *Store) record(s *flow.Step, rec *backend.Delivery, how flow.Ending, at time.Time) {
	engine, ok := st.Engine.(recorder)
	if !ok || s == nil {
		return
	}
	entered, _, _ := flow.Disclose(&rec.Record)
	if e, err := st.Codec.Decode(&entered, s.Channel.LogName()); err == nil {
		engine.LetterLeft(s, e, cmp.Or(flow.Due(&rec.Record), rec.Stored), how, at) // by the clock that has timed its failure
	}
}

// errStays: a letter cannot be sent again.
var errStays = errors.New("it stays among the dead letters")

// sendAgain stores a dead letter where its subscription reads it.
func (st *Store) sendAgain(l *letterLog, rec *backend.Delivery, letter Letter, c *LetterChoice) (err error) {
	switch {
	case l.step == nil:
		return fmt.Errorf("%w: its subscription is gone; make it again, with the same name", errStays)
	case letter.Event == nil:
		return fmt.Errorf("%w: %s", errStays, letter.Reason)
	case letter.Cause == flow.PayloadLost:
		return fmt.Errorf("%w, as its data is lost: its sender has to send it again", errStays)
	}
	if engine, ok := st.Engine.(canceller); ok && engine.IsCancelled(l.step, letter.Event) {
		return fmt.Errorf("%w, as its run is cancelled: it can only be dropped", errStays)
	}
	if !c.SkipRemoved && letter.wouldSkipStep() {
		return fmt.Errorf("%w, as the step at which it failed was removed: --skip-removed sends it on without that step", errStays)
	}
	if engine, ok := st.Engine.(renewer); ok && c.Newest && !letter.Answered {
		if letter.Event, err = engine.WithNewest(st.Working, l.step, letter.Event, c.Renames); err != nil {
			return fmt.Errorf("%w: %w", errStays, err)
		}
	}
	r, err := st.revived(st.Working, l, &rec.Record, &letter)
	if err != nil {
		return err
	}
	r.Header = flow.RecordedSteps(&rec.Record).AppendTo(r.Header)
	r.Dedup = records.Again(rec).Dedup
	undo := func() {}
	if engine, ok := st.Engine.(reopener); ok && !letter.InJoin { // a branch's caller has the join's answer
		undo = engine.Reopen(st.Working, letter.Event) // first, as the new answer may come at once
	}
	if err = st.enterAgain(l.step, &r); err != nil {
		undo()
	}
	return err
}

// wouldSkipStep reports whether a redrive would send the event past the step at which it has failed. After an unclear edit it is
// not the step that has failed the event.
func (l *Letter) wouldSkipStep() bool {
	return (l.For == nil || l.hasLostFilter()) && !l.Answered && !flow.ContextIn(l.Event).Returning && l.Reason != flow.ErrStepUnclear.Error()
}

// hasLostFilter reports whether the event has failed at a filter that its branch no longer has. A letter that an edit has moved
// names the newer version, so only its cause or its destination tells.
func (l *Letter) hasLostFilter() bool {
	if !l.For.LacksFilter() || l.Cause == flow.OtherKey {
		return false
	}
	return l.Replaced || l.Cause == flow.StepRemoved || l.Attempts > 0 && l.Destination != egress.Display(l.For.Destination())
}

// For how long, and how often, a record is published again while the broker restarts. After 10 s a backend would
// not know that it has stored the record already.
const (
	storeHorizon = 8 * time.Second
	storePause   = 400 * time.Millisecond
)

// enterAgain stores a record where the subscription of a step reads it, past its channel's log.
func (st *Store) enterAgain(s *flow.Step, r *backend.Record) error {
	for end := time.Now().Add(storeHorizon); ; {
		err := st.Sides.Publish(st.Working, s, sidelog.Redriven, r)
		if !backend.Transient(err) || time.Now().After(end) || !sleep.For(st.Working, storePause) {
			return err
		}
	}
}

// revived returns the record with which a dead letter begins anew where it failed.
func (st *Store) revived(ctx context.Context, l *letterLog, kept *backend.Record, letter *Letter) (backend.Record, error) {
	e := letter.redriven(egress.Revive(letter.Event))
	if !letter.Answered {
		return st.letterRecord(ctx, l, e)
	}
	_, rec, _ := flow.Disclose(kept)
	reply, err := st.Codec.Decode(&rec, l.channel)
	if err != nil {
		return backend.Record{}, fmt.Errorf("%w: the step's answer cannot be read: %w", errStays, err)
	}
	answer, err := st.letterRecord(ctx, l, letter.redriven(reply))
	if err != nil {
		return backend.Record{}, err
	}
	p := flow.Progress{Leg: flow.ToReply}
	p.Tried.NotBefore = time.Now()
	r, err := st.letterRecord(ctx, l, e, st.Codec.Signer.Header(e, l.sub.UID, &p))
	if err == nil {
		flow.Enclose(&r, &answer)
	}
	return r, err
}

// redriven returns an event of the letter with the Context that it goes on with. Its link is spent. If the letter has
// asked for a key that is still missing, the redrive is the operator's word that the key is gone for good.
func (l *Letter) redriven(e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Run.Redrives++
	if run.Late = (flow.LateAnswer{}); l.Cause == flow.OtherKey {
		run.Unverified = nil
	}
	return run.On(e)
}

func (st *Store) letterRecord(ctx context.Context, l *letterLog, e *event.Event, extra ...backend.Header) (backend.Record, error) {
	if err := payload.Lost(e.Payload); err != nil {
		return backend.Record{}, err
	}
	return st.Codec.Encode(ctx, l.step.Channel, e, extra...)
}
