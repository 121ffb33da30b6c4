package waits

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// wakeUpName is the name of no wait. So a release that knows no wake-up takes it for an answer that nothing asks for.
var wakeUpName = join.KeyOf("", "wake up")

// WakeUp sends mail that ends no wait to a mailbox of the workflow s. Its event has the id.
func (room *Room) WakeUp(ctx context.Context, s *flow.Step, mailbox join.Key, id string) error {
	now, e := time.Now(), noAnswer(wakeUpName)
	p := join.PartFor(mailbox, join.AnswerRole, wakeUpName, "", id, now, now.Add(time.Minute))
	e.ID, p.Outcome = id, join.Empty
	rec := event.ToRecord(e)
	rec.Header = append(rec.Header, p.Header())
	return room.Sides.Publish(ctx, s, sidelog.JoinInbox, &rec)
}

// InterruptedWait returns since when the run of a lease had waited, if nothing but WakeUp has woken it.
func InterruptedWait(l engine.Lease) (since time.Time, is bool) {
	c, has := l.(*lease)
	if !has {
		return since, false
	}
	for i := range c.mail {
		switch p := &c.mail[i]; {
		case p.Role == join.RunRole:
			since = p.Since
		case IsWakeUp(p):
			is = true
		default:
			return since, false
		}
	}
	return since, is
}

// IsWakeUp reports whether a piece of mail is from WakeUp.
func IsWakeUp(p *join.Piece) bool { return p.Role == join.AnswerRole && p.Keys.Has(wakeUpName) }
