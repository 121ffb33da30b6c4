package join

import (
	"container/heap"
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A late answer is a whole of two parts: the event that a step has accepted, and the answer that somebody posts.
// Either may come first.
var (
	acceptedID = newID(0, 2, "late") | onceBit
	answerID   = newID(1, 2, "late") | onceBit
)

// lateNames are the names of the two parts.
var lateNames = []string{"the event", "the answer"}

// failureName is the name of an answer that reports failure.
const failureName = "a failure"

// AcceptedPart returns the part of an event, with the given id, that a step has promised to answer within a time.
func AcceptedPart(k Key, id string, now time.Time, within time.Duration) Part {
	return Part{Key: k, ID: acceptedID, Since: now, Deadline: now.Add(within), Outcome: Arrived, Subject: id, Name: lateNames[0]}
}

// AnswerPart returns the part of a late answer. id tells it from other answers. It waits for its event for so long.
func AnswerPart(k Key, id string, now time.Time, within time.Duration) Part {
	return Part{Key: k, ID: answerID, Since: now, Deadline: now.Add(within), Outcome: Arrived, Subject: id, Name: lateNames[1]}
}

// AsFailure turns an AnswerPart into the report of a failure. It is Lost, so that older releases make a dead letter too.
func (p *Part) AsFailure(reason string) { p.Outcome, p.Name, p.Reason = Lost, failureName, reason }

// IsFailure reports whether p was made by AsFailure.
func (p *Part) IsFailure() bool { return p.IsAnswer() && p.Name == failureName }

// IsAnswer reports whether p is an AnswerPart.
func (p *Part) IsAnswer() bool { return p.ID == answerID }

// IsLate reports whether p is an AcceptedPart or an AnswerPart.
func (p *Part) IsLate() bool { return p.ID == acceptedID || p.ID == answerID }

// IsLateAnswer reports whether w is about the late answer of a step. Its Pieces are then the event and the answer.
func (w *Whole) IsLateAnswer() bool { return w.First.IsLate() }

// AddAnswer is Add for an AnswerPart. Unless p is the first answer of a wait that is not ending, it does nothing.
func (j *Journal) AddAnswer(ctx context.Context, p *Part, r *backend.Record) (c *Claim, first bool, _ error) {
	j.mu.Lock()
	if held := j.x.leases[p.Key]; held != nil && held.taken {
		j.mu.Unlock()
		return nil, false, ErrTaken
	}
	first = j.x.leases[p.Key] == nil && !j.x.hasEnded(p.Key, closed) && !j.x.hasEnded(p.Key, p.ID)
	if h := j.x.find(p.Key, p.ID); h != 0 && first {
		first = false
		if unstored := j.x.cached[h]; unstored != nil { // the caller may be trying again
			earlier, _ := PartOf(unstored)
			first = earlier.Subject == p.Subject
		}
	}
	if first {
		c, _ = j.add(p, r)
	}
	j.mu.Unlock()
	if c != nil || !first {
		return c, first, nil
	}
	return nil, true, j.store(ctx, r)
}

// Closed reports whether the wait of a key that is used once has ended lately.
func (j *Journal) Closed(k Key) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.hasEnded(k, closed)
}

// Postpone is Release for a lease that has timed out, and is to wait until a later time. That is not stored: a new leader
// finds the wait overdue.
func (j *Journal) Postpone(c *Claim, until time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.x.leases[c.Key] != c {
		return
	}
	j.x.release(c)
	if first := j.x.at(j.x.first(c.Key)); first.due != 0 {
		first.due = j.x.tickAfter(until)
		heap.Fix(&j.x.dues, int(first.at))
	}
}
