package channel

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// The link of a removed step takes no answer, so the leader ends its wait: the event is a dead letter, "step removed". That
// cannot be undone, and a table may lack a step only for a moment. So the flow's steps have to stay as they are for editLag.

// endRemovedWaits ends the waits for late answers of removed steps, until the term is over.
func (j *joinTerm) endRemovedWaits() error {
	var steps flow.Steps
	var due time.Time // of the next search; zero: none is needed
	for sleep.For(j.ctx, time.Second) {
		host, err := j.host()
		if err != nil {
			continue
		}
		if now := host.Steps(); j.stepLacks.Swap(false) || now != steps {
			steps, due = now, time.Now().Add(editLag)
		}
		if keys, _ := j.Waiting(); keys == 0 || steps == "" || due.IsZero() || time.Now().Before(due) {
			continue
		}
		err = j.Each(j.ctx, func(p *join.Part, r *backend.Record) bool {
			if !p.IsLate() || !lacksStep(host, p, j.r.d.pieceFor(host, r).Event) {
				return false
			}
			young := time.Since(p.Since) < editLag // its step may be new
			if young {
				j.stepLacks.Store(true)
			}
			return !young
		}, func(k join.Key) bool {
			now, err := j.host()
			if err != nil || now.Steps() != steps {
				return false
			}
			j.EndByHand(k, join.Edited)
			return j.holds()
		})
		if due = (time.Time{}); err != nil {
			due = time.Now().Add(joinTrim)
		}
	}
	return errNotOurs
}

// lacksStep reports whether the part p with the event e waits for the late answer of a step that the flow of host lacks.
func lacksStep(host *flow.Step, p *join.Part, e *event.Event) bool {
	if !p.IsLate() || p.IsAnswer() {
		return false
	}
	_, err := host.For(flow.Steps(flow.ContextIn(e).Late.Steps))
	return err != nil
}
