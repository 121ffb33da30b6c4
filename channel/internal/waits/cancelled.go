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

// withoutCancelled is undecided unless the task's wait has parts of cancelled runs. Other parts wait on.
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
	return engine.Outcome{Verdict: engine.LeaseLost} // the task hands in its own part again
}

// cancelledParts divides the parts of a wait at a host. Only at a Trigger can some be of other runs, and stay.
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

// endCancelledWaits ends the waits that were cancelled while nobody led their join, until the term is over. It looks
// again and again, and by keys alone: an edit, or the return of a removed flow, brings waits from other hosts.
func (j *term) endCancelledWaits() error {
	looks := sleep.Backoff{First: time.Second, Max: joinLook}
	for pause := time.Duration(0); sleep.For(j.ctx, pause); pause = looks.Next() {
		if keys, _ := j.Waiting(); keys == 0 {
			continue
		}
		for key := range j.co.Runs.CancelledWaits() {
			if j.co.WithdrawCancelled(j.ctx, j.uid, key) != nil {
				break // the backend or the payload store is away
			}
		}
	}
	return engine.ErrNotOurs
}

// WithdrawCancelled takes the parts of cancelled runs out of one wait, if this process leads the join of its host.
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
	// Links and callers are told first. The parts are the last record of the run, so nobody could tell them afterwards.
	if err = co.Runs.TellCancelled(ctx, host, recs); err == nil {
		err = j.Withdraw(ctx, gone, staying)
	}
	if err == nil && len(staying) == 0 {
		j.tellEnded(join.Dropped)
	}
	return err
}
