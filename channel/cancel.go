package channel

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A log cannot give up one record, so a cancelled run is marked (marks.go), and each task looks at the marks:
//
//	Cancel --> mark --+--> a task, before each leg and after each call --> its record is settled
//	                  +--> the leader of a join -------------------------> the run's parts are withdrawn
//	                  '--> notes for the run's links and its caller -----> 410
//
// A record that waits stays in its log until it is due, unless it holds up others of its key.

// Errors of Cancel.
var (
	ErrNoRun                = errors.New("no such run is stored")
	ErrTooManyCancellations = fmt.Errorf("%d cancelled runs are remembered, each for %d days or more, and no more can be",
		MaxCancellations, KeepCancellations/(24*time.Hour))
)

// SeveralRunsError says that a choice is true of more than one run. Runs has one place of each, or of the first ones.
type SeveralRunsError struct{ Runs []StoredRun }

func (e *SeveralRunsError) Error() string { return fmt.Sprintf("%d runs have this id", len(e.Runs)) }

// mostCancelledWaits limits Cancellation.Waits. Further waits stay until their time is up, and go on no more.
const mostCancelledWaits = 64

// Cancel cancels the one run that has the Namespace, ID, Source and Entry of c. From then on this process begins no
// step for it; other processes learn of that by LearnCancellation or WatchCancellations. If the run is cancelled
// already, Cancel does again what an error may have left undone.
func (d *Dispatcher) Cancel(ctx context.Context, c RunChoice) (Cancellation, error) {
	if d.Claims == nil {
		return Cancellation{}, fmt.Errorf("cancel a run without a payload store: %w", errors.ErrUnsupported)
	}
	if c.ID == "" && c.Entry == "" {
		return Cancellation{}, errors.New("cancel a run: want its id or its entry")
	}
	q := &runSearch{d: d, RunChoice: RunChoice{Namespace: c.Namespace, ID: c.ID, Source: c.Source, Entry: c.Entry, Limit: journalBatch}}
	places, err := q.find(ctx)
	if err != nil {
		return Cancellation{}, err
	}
	if places, err = d.oneRun(places); err != nil {
		return d.cancelledBefore(&c, err)
	}
	mark, err := d.putMark(ctx, c.Namespace, places)
	if err != nil {
		return Cancellation{}, err
	}
	// The run may have gone on to another wait before the mark was there.
	q.ID, q.Source, q.Entry = "", "", mark.Entry
	if run := places[0].Run; c.ID != "" && c.ID != run.ID || c.Source != "" && c.Source != run.Source { // only one of its events has that name
		q.logs = nil
	}
	later, err := q.round(ctx)
	places = append(places, later...)
	if err = errors.Join(err, d.endWaits(ctx, waitsOf(places)), d.tellCancelled(ctx, places)); err != nil {
		err = fmt.Errorf("the run is cancelled, but its links or its caller may not say so: cancel it again: %w", err)
	}
	return *mark, err
}

// oneRun returns the places of the only run among some places. A cancelled run counts only if there is no other.
func (d *Dispatcher) oneRun(places []StoredRun) ([]StoredRun, error) {
	open := slices.DeleteFunc(slices.Clone(places), func(r StoredRun) bool { return d.marks.of(r.Run.Entry, r.Step, r.context) != nil })
	var runs []StoredRun
	seen := make(map[string]bool)
	for _, r := range open {
		if !seen[r.Run.Entry] {
			runs, seen[r.Run.Entry] = append(runs, r), true
		}
	}
	switch {
	case len(places) == 0:
		return nil, ErrNoRun
	case len(runs) > 1:
		return nil, &SeveralRunsError{Runs: runs}
	}
	entry := append(runs, places[0])[0].Run.Entry
	return slices.DeleteFunc(places, func(r StoredRun) bool { return r.Run.Entry != entry }), nil
}

// cancelledBefore returns the last cancellation that fits c if no such run is stored any more, and else err.
func (d *Dispatcher) cancelledBefore(c *RunChoice, err error) (Cancellation, error) {
	for _, mark := range slices.Backward(d.Cancellations()) {
		if errors.Is(err, ErrNoRun) && mark.Fits(c) {
			return mark, nil
		}
	}
	return Cancellation{}, err
}

// Fits reports whether c is about a run with the Namespace, ID, Source and Entry of a choice.
func (c *Cancellation) Fits(choice *RunChoice) bool {
	is := func(want, got string) bool { return want == "" || join.Short(want) == got }
	namespace, _, _ := strings.Cut(c.Channel, "/")
	return is(choice.Namespace, namespace) && is(choice.ID, c.ID) && is(choice.Source, c.Source) && is(choice.Entry, c.Entry)
}

// putMark stores the cancellation of the run that has some places, unless it has one.
func (d *Dispatcher) putMark(ctx context.Context, namespace string, places []StoredRun) (*Cancellation, error) {
	first := &places[0]
	if c := d.marks.of(first.Run.Entry, first.Step, first.context); c != nil {
		return c, nil
	}
	others := 0
	for _, c := range d.marks.byName() {
		if c.Namespace == namespace {
			others++
		}
	}
	if others >= MaxCancellations {
		return nil, ErrTooManyCancellations
	}
	waits := waitsOf(places)
	c := &Cancellation{
		Namespace: namespace, Entry: strings.Clone(first.Run.Entry), Time: time.Now(),
		Source: strings.Clone(join.Short(first.Run.Source)), ID: strings.Clone(join.Short(first.Run.ID)),
		Channel: first.Step.Channel.LogName(), Subscription: first.Step.FullName(), Step: first.stepName(),
		Waits: waits[:min(len(waits), mostCancelledWaits)],
	}
	if trigger := first.Step.Channel.Trigger; trigger != nil {
		c.Broker = trigger.Broker
	}
	text, err := json.Marshal(c)
	if err == nil {
		err = d.Claims.Room().PutNotice(ctx, c.name(), text)
	}
	if err != nil {
		return nil, fmt.Errorf("the payload store does not confirm the cancellation, so the run may go on: cancel it again: %w", err)
	}
	d.marks.change(func(all map[string]*Cancellation) { all[c.name()] = c })
	d.hurryOrders()
	d.Logger.Info("a run is cancelled", "id", c.ID, "source", c.Source, "entry", c.Entry, "subscription", c.Subscription)
	return c, nil
}

func waitsOf(places []StoredRun) (all []CancelledWait) {
	for i := range places {
		if w := (CancelledWait{Host: places[i].Step.UID, Key: places[i].Key}); w.Key != "" && !slices.Contains(all, w) {
			all = append(all, w)
		}
	}
	return all
}

// tellCancelled has the links and the caller of a run say that it is cancelled.
func (d *Dispatcher) tellCancelled(ctx context.Context, places []StoredRun) (err error) {
	told := make(map[flow.Caller]bool)
	for i := range places {
		r := &places[i]
		err = errors.Join(err, d.cancelLink(ctx, r.Step, r.context.Late.Key))
		d.closeLinks(ctx, r.Step, r.links, LinkCancelled)
		if caller := r.context.Caller; caller.ID != "" && !told[caller] {
			told[caller] = true
			_, failed := d.answers.Put(ctx, &callers.Owed{Caller: caller, Channel: r.Step.Channel, Answer: cancelledAt(cmp.Or(r.stepName(), removedBranch))})
			err = errors.Join(err, failed)
		}
	}
	return err
}

// cancelLink closes the link whose key is written so, if there is one.
func (d *Dispatcher) cancelLink(ctx context.Context, s *flow.Step, written string) error {
	key, ok := join.ParseKey(written)
	if !ok {
		return nil
	}
	return d.linkNotes().end(ctx, s, key, flow.LateAnswer{Key: written}, linkVerdict{state: LinkCancelled})
}

// stepName returns the name of the step that the run is stored for; "" if that was removed.
func (r *StoredRun) stepName() string {
	if r.For == nil {
		return ""
	}
	return r.For.StepName()
}

func cancelledAt(step string) callers.Answer {
	return callers.Answer{Failure: &callers.Failure{Step: step, Reason: "cancelled", Cancelled: true}}
}

// endWaits withdraws the parts of cancelled runs from the waits in the joins that this process leads.
func (d *Dispatcher) endWaits(ctx context.Context, waits []CancelledWait) (err error) {
	for _, w := range waits {
		j, host := d.joins.led(w.Host), d.tables.Current().Step(w.Host)
		key, ok := join.ParseKey(w.Key)
		if !ok || j == nil || host == nil {
			continue
		}
		recs, failed := j.PartHeaders(ctx, key)
		if err = errors.Join(err, failed); len(recs) == 0 {
			continue
		}
		if gone, staying := d.cancelledParts(host, d.assemble(host, recs)); len(gone) > 0 {
			// The parts are the last record of the run: once they are gone, nobody could make up for a failure here.
			failed := d.tellCancelled(ctx, d.cancelledPlaces(host, recs))
			if failed == nil {
				failed = j.Withdraw(ctx, gone, staying)
			}
			if err = errors.Join(err, failed); failed == nil && len(staying) == 0 {
				d.joined(&heldWait{Claim: &join.Claim{Reason: join.Dropped}, term: j})
			}
		}
	}
	return err
}

// cancelledPlaces returns those parts of a wait at a host that are of cancelled runs.
func (d *Dispatcher) cancelledPlaces(host *flow.Step, parts []*backend.Record) (places []StoredRun) {
	for _, part := range parts {
		if r, ok := d.storedRun(&runLog{step: host}, &backend.Delivery{Record: *part}); ok && d.isCancelled(host, r.Event) {
			places = append(places, r)
		}
	}
	return places
}

// endCancelledWaits ends the waits that were cancelled while nobody led their join, until the term is over. It looks
// again and again, and by keys alone: an edit, or the return of a removed flow, brings waits from other hosts.
func (j *joinTerm) endCancelledWaits() error {
	looks := sleep.Backoff{First: time.Second, Max: joinLook}
	for pause := time.Duration(0); sleep.For(j.ctx, pause); pause = looks.Next() {
		set := j.r.d.marks.now.Load()
		if keys, _ := j.Waiting(); set == nil || keys == 0 {
			continue
		}
		for key := range set.waits {
			if j.r.d.endWaits(j.ctx, []CancelledWait{{Host: j.r.uid, Key: key}}) != nil {
				break // the backend or the payload store is away
			}
		}
	}
	return errNotOurs
}

// cancelledParts divides the parts of a wait at a host. Only at a Trigger can some be of other runs, and stay.
func (d *Dispatcher) cancelledParts(host *flow.Step, w *join.Whole) (gone, staying []join.Part) {
	for i := range w.Pieces {
		switch p := &w.Pieces[i]; {
		case p.Event == nil:
		case d.isCancelled(host, p.Event):
			gone = append(gone, p.Part)
		default:
			staying = append(staying, p.Part)
		}
	}
	if len(gone) > 0 && gone[0].IsOfOneRun() {
		return append(gone, staying...), nil
	}
	return gone, staying
}

func (d *Dispatcher) isCancelled(s *flow.Step, e *event.Event) bool {
	run := flow.ContextOf(e)
	return d.marks.of(run.Run.Entry, s, run) != nil
}

// meetMarks is undecided unless the task's run is cancelled. A joined event that is yet to be made has no run: see
// withoutCancelled.
func (t *task) meetMarks(s *flow.Step) outcome {
	m := &t.r.d.marks
	if t.in.wait != nil || t.in.rec.Stored.Before(m.began) && t.in.ahead == nil {
		select {
		case <-m.read:
		default:
			select {
			case <-m.read:
			case <-t.r.fetch.Done():
				return endAs(GivenBack)
			}
		}
	}
	if t.at.joining || !t.r.d.isCancelled(s, t.at.event) {
		return outcome{}
	}
	return outcome{verdict: cancelled}
}

// withoutCancelled is undecided unless the task's wait has parts of cancelled runs. Other parts wait on.
func (t *task) withoutCancelled(host *flow.Step, w *join.Whole) outcome {
	d, c := t.r.d, t.in.wait
	gone, staying := d.cancelledParts(host, w)
	switch {
	case len(gone) == 0:
		return outcome{}
	case len(staying) == 0:
		if c.Reason != join.Full {
			c.Reason = join.Dropped
		}
		i := slices.IndexFunc(w.Pieces, func(p join.Piece) bool { return p.Event != nil && d.isCancelled(host, p.Event) })
		return outcome{verdict: cancelled}.at(host, place{event: w.Pieces[i].Event})
	case c.term.Withdraw(t.r.work, gone, staying) != nil:
		return outcome{verdict: backendAway}
	case c.due:
		t.in.releaseWait()
		return endAs(Cancelled)
	}
	return outcome{verdict: joinLost} // the task hands in its own part again
}

// endCancelled tells the link and the caller of the task's event that its run is cancelled.
func (t *task) endCancelled(s *flow.Step) action {
	run := flow.ContextOf(t.at.event)
	_ = t.r.d.cancelLink(t.r.work, s, run.Late.Key) // its verdict is tried again in the background
	if links := linksOf(t.at.event); links != "" && t.r.d.sign.IsStoredRun(s.Channel, t.at.event) {
		t.r.d.closeLinks(t.r.work, s, links, LinkCancelled)
	}
	if run.Caller.ID != "" {
		t.caller.tellCaller(s, cancelledAt(s.StepName()))
	}
	return endAs(Cancelled).action
}
