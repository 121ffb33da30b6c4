package join

import (
	"container/heap"
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Waiting for a late answer is a join of two parts: the event that the step accepted, and the answer that is posted later. Either
// may arrive first.
var (
	acceptedID = newID(0, 2, "late") | onceBit
	answerID   = newID(1, 2, "late") | onceBit
)

// lateNames are the display names of the two parts of a late-answer wait.
var lateNames = []string{"the event", "the answer"}

// failureName is the name of an answer that reports failure.
const failureName = "a failure"

// AcceptedPart returns the part for an event that a step has promised to answer within the given time. id is the event's id.
func AcceptedPart(k Key, id string, now time.Time, within time.Duration) Part {
	return Part{Key: k, ID: acceptedID, Since: now, Deadline: now.Add(within), Outcome: Arrived, Subject: id, Name: lateNames[0]}
}

// AnswerPart returns the part for an answer that a step posted to its callback URL. It may arrive before the step's input event is stored,
// and then waits for that event for the given duration.
func AnswerPart(k Key, id string, now time.Time, within time.Duration) Part {
	return Part{Key: k, ID: answerID, Since: now, Deadline: now.Add(within), Outcome: Arrived, Subject: id, Name: lateNames[1]}
}

// AsFailure turns an AnswerPart into a failure report. It uses the outcome Lost, so that older releases also treat it as a failure.
func (p *Part) AsFailure(reason string) { p.Outcome, p.Name, p.Reason = Lost, failureName, reason }

// IsFailure reports whether p was made by AsFailure.
func (p *Part) IsFailure() bool { return p.IsAnswer() && p.Name == failureName }

// IsAnswer reports whether p is an AnswerPart.
func (p *Part) IsAnswer() bool { return p.ID == answerID }

// IsLate reports whether p is an AcceptedPart or an AnswerPart.
func (p *Part) IsLate() bool { return p.ID == acceptedID || p.ID == answerID }

// IsLateAnswer reports whether w is the wait for a step's callback. Its Pieces are then the step's input event and the answer.
func (w *Whole) IsLateAnswer() bool { return w.First.IsLate() }

// AddAnswer is like Add, for an AnswerPart. It does nothing if the key already has an answer, or its wait is ending or over.
func (j *Journal) AddAnswer(ctx context.Context, p *Part, r *backend.Record) (c *Claim, first bool, _ error) {
	j.mu.Lock()
	if held := j.x.leases[p.Key]; held != nil && held.taken {
		j.mu.Unlock()
		return nil, false, ErrTaken
	}
	first = j.x.leases[p.Key] == nil && !j.x.hasEnded(p.Key, closed) && !j.x.hasEnded(p.Key, p.ID)
	if h := j.x.find(p.Key, p.ID); h != 0 && first {
		first = false
		// The index already has an answer for this key, but its write to the journal may have failed. Accept p if it is a retry of that
		// answer.
		if unstored := j.x.cached[h]; unstored != nil {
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

// Closed reports whether k's wait has recently ended for good. This applies only to keys that are never reused, such as those of a Parallel
// or a callback.
func (j *Journal) Closed(k Key) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.hasEnded(k, closed)
}

// Postpone gives back a key that was claimed because it timed out, and lets it wait until the given time. The new deadline is not stored,
// so the next process to open the journal sees the key as overdue.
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
