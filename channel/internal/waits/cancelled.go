package waits

import (
	"context"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// withoutCancelled is called before a task combines the events that a join has collected in w. It removes any that belong to cancelled
// runs, and returns what the task should do next. If no run is cancelled, it returns the zero Outcome.
func (t joinTask) withoutCancelled(host *flow.Step, w *join.Whole) engine.Outcome {
	co, c := t.co, t.lease()
	gone, staying := co.cancelledParts(host, w)
	switch {
	case len(gone) == 0:
		return engine.Outcome{}
	case len(staying) == 0:
		if c.Reason != join.Full {
			c.Reason = join.Dropped
		}
		i := slices.IndexFunc(w.Pieces, func(p join.Piece) bool { return p.Event != nil && co.Runs.IsCancelled(host, p.Event) })
		return engine.Outcome{Verdict: engine.Cancelled}.At(host, engine.Position{Event: w.Pieces[i].Event})
	case c.term.Withdraw(t.Context(), gone, staying) != nil:
		return engine.Outcome{Verdict: engine.BackendAway}
	case c.due:
		t.lease().Release()
		return engine.EndAs(flow.Cancelled)
	}
	return engine.Outcome{Verdict: engine.LeaseLost} // makes the task submit its own part again
}

// cancelledParts splits the events that a join has collected in w into those of cancelled runs, and the rest. Only a Trigger's join can
// have both kinds, because in other joins all the events belong to one run.
func (co *Coordinator) cancelledParts(host *flow.Step, w *join.Whole) (gone, staying []join.Part) {
	for i := range w.Pieces {
		switch p := &w.Pieces[i]; {
		case p.Event == nil:
		case co.Runs.IsCancelled(host, p.Event):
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

// endCancelledWaits removes cancelled runs from this join. It catches cancellations that were missed while the join had no leader. It
// polls for as long as this process leads, because editing or restoring a flow can move more waiting runs here.
func (j *term) endCancelledWaits() error {
	polls := sleep.Backoff{First: time.Second, Max: joinMaxPoll}
	for pause := time.Duration(0); sleep.For(j.ctx, pause); pause = polls.Next() {
		if keys, _ := j.Waiting(); keys == 0 {
			continue
		}
		for key := range j.co.Runs.CancelledWaits() {
			if j.co.WithdrawCancelled(j.ctx, j.uid, key) != nil {
				break // the backend or the payload store is unavailable
			}
		}
	}
	return engine.ErrNotOurs
}

// WithdrawCancelled removes the events of cancelled runs that wait under the given key in step uid's join. It does nothing unless this
// process is that join's leader.
func (co *Coordinator) WithdrawCancelled(ctx context.Context, uid, wait string) error {
	j, host := co.terms.led(uid), co.Tables.Current().Step(uid)
	key, ok := join.ParseKey(wait)
	if !ok || j == nil || host == nil {
		return nil
	}
	recs, err := j.PartHeadersAndRun(ctx, key)
	if err != nil || len(recs) == 0 {
		return err
	}
	gone, staying := co.cancelledParts(host, co.assemble(host, recs))
	if len(gone) == 0 {
		return nil
	}
	// First close the runs' callback links and notify their waiting senders. We can find those only through the records that we are about
	// to remove.
	if err = co.Runs.TellCancelled(ctx, host, recs); err == nil {
		err = j.Withdraw(ctx, gone, staying)
	}
	if err == nil && len(staying) == 0 {
		j.reportEnded(join.Dropped)
	}
	return err
}
