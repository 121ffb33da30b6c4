package waits

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// OpenMailbox is the mailbox of a run that executes in the process that leads its workflow's journal.
type OpenMailbox struct {
	*join.Watch
	term  *term
	step  *flow.Step
	names map[join.ID]join.Keys // what each signal that was read is for, or "" once the run has taken it
}

// OpenMailbox returns nil if this process does not lead the journal of workflow s. The caller must close the result.
func (co *Coordinator) OpenMailbox(s *flow.Step, mailbox join.Key) *OpenMailbox {
	j := co.terms.led(s.UID)
	if j == nil {
		return nil
	}
	return &OpenMailbox{j.Watch(mailbox), j, s, map[join.ID]join.Keys{}}
}

// Listen is like join.Watch.Listen, but also returns false if this process has stopped leading.
func (m *OpenMailbox) Listen(events join.Keys) bool { return m.term.holds() && m.Watch.Listen(events) }

// Offer calls take for each new signal whose name the run wants. A signal that take refuses is offered again next time. Offer returns the
// time up to which the run has now got all such signals, or zero if it may lack some. Set due if a timer depends on that time.
func (m *OpenMailbox) Offer(ctx context.Context, due bool, wants func(name string) bool, take func(*join.Piece) bool) (upTo time.Time) {
	began := time.Now()
	upTo = m.term.horizon(began)
	var ids []join.ID
	// Let earlier signals reach the mailbox first, for the same reason as awaitEarlierSignals does.
	for backoff := (sleep.Backoff{First: time.Millisecond, Max: joinTick}); ; {
		sorted := m.term.hasSorted(began)
		all, forwarding := m.Signals()
		ids = slices.DeleteFunc(all, func(id join.ID) bool {
			name, known := m.names[id]
			return known && !wants(string(name))
		})
		if sorted && !forwarding {
			break
		}
		if len(ids) == 0 && !forwarding && !due || time.Since(began) >= joinTick || !backoff.Wait(ctx) {
			upTo = time.Time{}
			break
		}
	}
	for _, id := range ids {
		rec, err := m.Read(ctx, id)
		if err != nil {
			return time.Time{}
		}
		p := m.term.co.pieceFor(m.step, rec)
		if m.names[id] = join.Keys(strings.Clone(string(p.Keys))); wants(string(p.Keys)) {
			if !take(&p) {
				return time.Time{}
			}
			m.names[id] = ""
		}
	}
	return upTo
}

// Consume removes signals from the mailbox, and reports success.
func (m *OpenMailbox) Consume(ctx context.Context, signals []join.Part) bool {
	if !m.term.holds() || m.term.Withdraw(ctx, signals, nil) != nil {
		return false
	}
	for i := range signals {
		delete(m.names, signals[i].ID)
	}
	return true
}
