package letters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A redrive bypasses the channel's log, because the other subscriptions have already received the event:
//
//	<log>//<uid>/dead-letters --> publish to <log>//<uid>/retry-redriven --> ack in dead-letters
//
// If the process crashes between the publish and the ack, the dead letter remains and may be redriven a second time. The engine reads
// retry-redriven like any other retry log. On an ordered channel, an event with a key goes to the end of that key's queue instead.

// lettersAtOnce limits how many events are moved between side logs concurrently.
const lettersAtOnce = 256

// RedriveNotice is how long the process that reads an ordered channel may take to notice a redriven event. Redrive waits that long before
// it returns. An event that is published afterwards therefore cannot overtake redriven events with the same key.
const RedriveNotice = time.Second

// redriveNumbers generates sequence numbers for redriven events. An ordered channel needs them to sort the waiting events of a key. The
// engine gives other events even numbers, so this generator uses odd ones.
type redriveNumbers struct {
	mu   sync.Mutex
	last uint64
}

func (n *redriveNumbers) next() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = max(n.last+1, uint64(time.Now().UnixNano())) | 1
	return n.last
}

// Redrive delivers stored dead letters again, at up to rate per second (0 means no limit). Each event returns to the step at
// which it failed, with a fresh set of retries. If only the delivery of the step's answer failed, just that is repeated. Events
// that fail again become new dead letters, which this call does not revisit.
//
// Redrive returns when all letters have been examined. If an error occurs or ctx ends, it finishes the letters in flight, leaves
// the rest unchanged, and returns the error. report is called for each letter, never concurrently.
func (st *Store) Redrive(ctx context.Context, c LetterChoice, rate float64, report func(LetterProgress)) error {
	all := &clearing{pace: paceOf(rate), progress: progressReporter{report: report}, ending: flow.Redriven}
	all.act = func(moving context.Context, l *letterLog, rec *backend.Delivery, letter *Letter) error {
		return st.sendAgain(moving, l, rec, *letter, &c, &all.late)
	}
	err := st.clearInnerFirst(ctx, all, c, 0)
	if all.progress.at.OrderLost {
		sleep.For(ctx, RedriveNotice)
	}
	return err
}

// DropLetters deletes stored dead letters. It reports progress and errors like Redrive. A workflow's run takes along the letters of
// the inner flows that it still needs. Such a letter is not dropped alone, because no redrive could then finish the run.
func (st *Store) DropLetters(ctx context.Context, c LetterChoice, report func(LetterProgress)) error {
	return st.dropWithInner(ctx, c, &clearing{pace: paceOf(0), progress: progressReporter{report: report}, ending: flow.Discarded, act: func(_ context.Context, l *letterLog, _ *backend.Delivery, letter *Letter) error {
		if engine, ok := st.Engine.(dropper); ok && l.step != nil && letter.Event != nil && !letter.Answered && st.ownsFiles(ctx, l.step, letter.Event) {
			engine.Dropped(l.step, letter.Event)
		}
		return nil
	}})
}

// clearing is the state of one Redrive or DropLetters call.
type clearing struct {
	choice LetterChoice
	pace   *pace
	// act is called for each selected letter. If it succeeds, the letter is removed from its log.
	act      func(moving context.Context, l *letterLog, rec *backend.Delivery, letter *Letter) error
	ending   flow.Ending
	progress progressReporter
	late     lateBranches // the late branch answers in the log that is being processed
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

// clearLog redrives or drops the selected dead letters of one side log. The count argument caps the letters examined, and the limit
// argument caps the letters selected (0 means no limit).
func (st *Store) clearLog(ctx context.Context, c *clearing, l *letterLog, count int64, limit int) (chosen int, _ error) {
	o := records.Options{AtOnce: lettersAtOnce, Most: count}
	redrives := c.ending == flow.Redriven && l.step != nil
	joins := redrives && l.step.Join != nil && l.step.IsBranch()
	o.ByKey, c.late = redrives && l.step.Channel.Ordered, lateBranches{}
	if joins || c.choice.Fits != nil || l.called != nil || l.chooses != nil || limit > 0 {
		o.Only = make(map[backend.Position]bool)
		looked, previous := int64(0), backend.Position{}
		for rec, err := range records.All(ctx, st.Backend, l.name, backend.Position{}) {
			if err != nil {
				return 0, err
			}
			if letter := st.letterOf(rec, l); l.has(&c.choice, &letter) {
				if o.Only[rec.Position()] = true; joins && c.late.add(&letter, previous, rec.Position()) {
					// This answer came after its join timed out. Redriving the join's own dead letter, earlier in the log, will merge it
					// in. Handle the letters one at a time, so that this one is not deleted before the merged event is stored.
					o.AtOnce = 0
				}
			} else {
				c.progress.note(func(p *LetterProgress) { p.Looked++ })
			}
			previous = rec.Position()
			if looked++; looked == count || len(o.Only) == limit && limit > 0 {
				break
			}
		}
	}
	err := st.Sides.Carry(ctx, l.name, o, func(ending context.Context, rec *backend.Delivery) error {
		if !c.pace.wait(ending) {
			return context.Cause(ending)
		}
		return st.clearLetter(ending, c, l, rec)
	})
	return len(o.Only), err
}

// clearLetter processes one letter. It returns records.ErrStays if a failure concerns only this letter. Any other error aborts
// the whole operation.
func (st *Store) clearLetter(moving context.Context, c *clearing, l *letterLog, rec *backend.Delivery) error {
	letter, began := st.letterOf(rec, l), time.Now()
	err := c.act(moving, l, rec, &letter)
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
		if c.late.joined[rec.Position()] {
			st.record(l.step, rec, flow.Completed, began)
		} else {
			st.record(l.step, rec, c.ending, began)
		}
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

// canceller detects cancelled runs. It is an optional extension of Engine, because a new Engine method would break the released API.
type canceller interface {
	IsCancelled(s *flow.Step, e *event.Event) bool
}

// dropper is an optional Engine extension that deletes the files of a dropped run.
type dropper interface {
	Dropped(s *flow.Step, e *event.Event)
}

// queuer is an optional Engine extension that chooses the side log for a redriven record, and prepares the record for it.
type queuer interface {
	QueueRedriven(s *flow.Step, r *backend.Record, number uint64) (purpose string)
}

// renewer is an optional Engine extension that switches a run to its workflow's newest definition.
type renewer interface {
	WithNewest(ctx context.Context, s *flow.Step, run *event.Event, renames map[string]string) (*event.Event, error)
}

// reopener is an optional Engine extension for redriving an event whose sender waits for the flow's answer.
type reopener interface {
	// Reopen clears the failure that was stored for e's sender. The URL that the sender polls then says "no answer yet" again.
	Reopen(ctx context.Context, e *event.Event) (undo func())
}

// recorder is an optional Engine extension that records run history.
type recorder interface {
	LetterLeft(s *flow.Step, e *event.Event, kept time.Time, how flow.Ending, at time.Time)
}

// record writes to the run history that a dead letter was removed, and why. It does nothing if s is nil.
func (st *Store) record(s *flow.Step, rec *backend.Delivery, how flow.Ending, at time.Time) {
	engine, ok := st.Engine.(recorder)
	if !ok || s == nil {
		return
	}
	entered, _, _ := flow.Disclose(&rec.Record)
	if e, err := st.Codec.Decode(&entered, s.Channel.LogName()); err == nil {
		// Use the failure time that the dispatcher wrote into the record. Fall back to the broker's timestamp.
		engine.LetterLeft(s, e, cmp.Or(flow.Due(&rec.Record), rec.Stored), how, at)
	}
}

// errStays means that a dead letter cannot be redriven, and remains stored.
var errStays = errors.New("it stays among the dead letters")

// sendAgain publishes a dead letter to its subscription's redrive log.
func (st *Store) sendAgain(moving context.Context, l *letterLog, rec *backend.Delivery, letter Letter, c *LetterChoice, late *lateBranches) (err error) {
	switch {
	case late.joined[rec.Position()]:
		return nil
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
	added, err := st.addLate(l, rec.Position(), &letter, late)
	if err != nil {
		return err
	}
	r, err := st.revived(st.Working, l, &rec.Record, &letter, added != nil)
	if err != nil {
		return err
	}
	// A crash after the publish would leave both the dead letter and the redriven run, so mark the run as possibly stored twice. If the
	// payload store is too full for the mark, go on anyway: redriving frees space there.
	if err := st.NoteCopy(st.Working, l.step, letter.Event); err != nil && !errors.Is(err, claimcheck.ErrFull) {
		return fmt.Errorf("%w, as the payload store is away: %w", errStays, err)
	}
	r.Header = flow.RecordedSteps(&rec.Record).AppendTo(r.Header)
	r.Dedup = records.Again(rec).Dedup
	undo := func() {}
	// A client that polls for the flow's answer currently sees this failure. Clear it before publishing, because the new answer may arrive
	// at once. If a branch reported the failure to its join (InJoin), there is nothing to clear: the client gets the join's answer, not the
	// branch's.
	if engine, ok := st.Engine.(reopener); ok && !letter.InJoin {
		undo = engine.Reopen(st.Working, letter.Event)
	}
	purpose := sidelog.Redriven
	if engine, ok := st.Engine.(queuer); ok {
		purpose = engine.QueueRedriven(l.step, &r, st.redriven.next())
	}
	if err = st.publish(st.pipelined(moving), l.step, purpose, &r); err != nil {
		undo()
	}
	for _, at := range added {
		late.joined[at] = err == nil
	}
	return err
}

// wouldSkipStep reports whether the event failed at a step that has since been removed, so that a redrive would skip that step.
func (l *Letter) wouldSkipStep() bool {
	// With ErrStepUnclear, no step failed: after a flow edit, we could not tell which step should get the event.
	return (l.For == nil || l.hasLostFilter()) && !l.Answered && !flow.ContextIn(l.Event).Returning && l.Reason != flow.ErrStepUnclear.Error()
}

// hasLostFilter reports whether the event failed at the filter of a Parallel's branch, and that filter has since been removed.
func (l *Letter) hasLostFilter() bool {
	if !l.For.LacksFilter() || l.Cause == flow.OtherKey {
		return false
	}
	// l.Replaced is false once the letter has moved to another step's log, so also check why and at which address it failed.
	return l.Replaced || l.Cause == flow.StepRemoved || l.Attempts > 0 && l.Destination != egress.Display(l.For.Destination())
}

// The total time and the interval for retrying a publish while the broker restarts. Retries must end within the backend's
// deduplication window of 10 s.
const (
	storeHorizon = 8 * time.Second
	storePause   = 400 * time.Millisecond
)

// enterAgain publishes a record to a step's redrive log, bypassing the channel's log.
func (st *Store) enterAgain(s *flow.Step, r *backend.Record) error {
	return st.publish(st.Working, s, sidelog.Redriven, r)
}

// pipelined returns the context for publishing a record that records.Carry moves. The write outlasts the move's own context.
func (st *Store) pipelined(moving context.Context) context.Context {
	return backend.Pipelined(st.Working, backend.OnSent(moving))
}

func (st *Store) publish(ctx context.Context, s *flow.Step, purpose string, r *backend.Record) error {
	for end := time.Now().Add(storeHorizon); ; {
		err := st.Sides.Publish(ctx, s, purpose, r)
		if !backend.Transient(err) || time.Now().After(end) || !sleep.For(ctx, storePause) {
			return err
		}
	}
}

// revived builds the record that redrives a dead letter. If the step succeeded and only forwarding its answer failed, the record tells the
// engine to repeat just the forwarding. Pass rejoined=true if late branch answers were merged into letter.Event.
func (st *Store) revived(ctx context.Context, l *letterLog, kept *backend.Record, letter *Letter, rejoined bool) (backend.Record, error) {
	e := letter.redriven(egress.Revive(letter.Event))
	if !letter.Answered {
		return st.letterRecord(ctx, l, e)
	}
	_, rec, _ := flow.Disclose(kept)
	reply, err := st.Codec.Decode(&rec, l.channel)
	if err != nil {
		return backend.Record{}, fmt.Errorf("%w: the step's answer cannot be read: %w", errStays, err)
	}
	if rejoined {
		reply = flow.ContextOf(reply).On(e)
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

// redriven prepares e for a redrive: it increments e's redrive count, and removes the old callback URL.
func (l *Letter) redriven(e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Run.Redrives++
	if run.Late = (flow.LateAnswer{}); l.Cause == flow.OtherKey {
		// We lack the key that signed e's context. By redriving, the operator chooses to continue without the unverified part.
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
