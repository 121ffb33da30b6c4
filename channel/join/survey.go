package join

import (
	"context"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Survey finds out which parts of a journal wait, for a process that need not lead the join. It is shown all marks, and
// the parts of interest, in the order of the journal. The zero value has seen nothing.
type Survey struct {
	parts map[Key][]ID
	ended map[ref]struct{}
}

// SeeMark takes note of a record if it is a mark, and reports whether it is.
func (s *Survey) SeeMark(r *backend.Record) bool {
	k, ids, ok := parseMark(r)
	if ok && s.ended == nil {
		s.ended = make(map[ref]struct{})
	}
	for _, id := range ids {
		s.ended[ref{k, id}] = struct{}{}
	}
	return ok
}

// SeePart takes note of a part. It reports whether the part begins the wait of a run: it is no repeat, no late answer,
// and no further branch of one Parallel.
func (s *Survey) SeePart(p *Part) bool {
	if s.parts == nil {
		s.parts = make(map[Key][]ID)
	}
	before := s.parts[p.Key]
	if p.IsAnswer() || p.Role == AnswerRole || p.Role == LetterRole || slices.Contains(before, p.ID) {
		return false
	}
	s.parts[p.Key] = append(before, p.ID)
	return !p.ID.once() || len(before) == 0
}

// Waits reports whether no mark names a part.
func (s *Survey) Waits(p *Part) bool {
	_, ended := s.ended[ref{p.Key, p.ID}]
	return !ended
}

// Missing returns the slots for which the key of a part has no waiting part.
func (s *Survey) Missing(p *Part) (slots []int) {
	for slot := range p.ID.Slots() {
		if !slices.ContainsFunc(s.parts[p.Key], func(id ID) bool { return id.Slot() == slot && s.Waits(&Part{Key: p.Key, ID: id}) }) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// AwaitsAnswer reports whether p is an event that waits for the late answer of its step, or a run in its mailbox.
func (p *Part) AwaitsAnswer() bool { return p.ID == acceptedID || p.Role == RunRole }

// IsOfOneRun reports whether all parts of p's key belong to one run, as those of a Parallel or a link do.
func (p *Part) IsOfOneRun() bool { return p.ID.once() }

// Withdraw takes some parts of one key out of their wait, for good. The staying parts wait on until their deadlines. A
// Claim on the key ends.
func (j *Journal) Withdraw(ctx context.Context, gone, staying []Part) error {
	var ids []ID
	if gone[0].ID.once() {
		ids = append(ids, closed)
	}
	for i := range gone {
		ids = append(ids, gone[i].ID)
	}
	k := gone[0].Key
	if err := j.append(ctx, markOf(k, ids)); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := range staying {
		// The first part of a key has the earliest deadline of all, or none once the key is complete.
		if h := j.x.find(k, staying[i].ID); h != 0 && h == j.x.first(k) && j.x.find(k, gone[0].ID) != 0 {
			j.x.at(h).due = j.x.tickAfter(staying[i].Deadline)
		}
	}
	j.x.end(k, ids, false, time.Now())
	j.wakeIfDue(k)
	return nil
}
