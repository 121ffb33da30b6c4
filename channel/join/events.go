package join

import (
	"context"
	"slices"
	"time"
)

// EventPart returns the part for an event that waits, under the key "name", for a workflow run to listen. An event that waits under several
// keys needs one part for each. Give them all the event's first key as "usual". Delivery is recorded under that shared key, so that the
// event is delivered only once.
func EventPart(name, usual Key, source, id string, sent, until time.Time) Part {
	p := PartFor(name, EventRole, name, source, id, sent, until)
	p.Keys = p.Keys.With(usual)
	return p
}

// Names returns the key under which an event first waited (name), and the key under which its delivery is recorded (usual). Unlike p.Key,
// they do not change when p is forwarded to a run.
func (p *Part) Names() (name, usual Key) {
	all := slices.Collect(p.Keys.All())
	if len(all) == 0 {
		return p.Key, p.Key
	}
	return all[0], all[len(all)-1]
}

// delivery returns the key and ID under which the journal records that event p has reached a run. The ID differs from p.ID, because p.ID is
// marked as consumed even if the event merely expires. An expired event that is sent again must not look delivered.
func (p *Piece) delivery() ref {
	_, usual := p.Names()
	return ref{usual, newID(1, 2, "delivered", p.Event.Source, p.Event.ID)}
}

// WasDelivered reports whether NoteDelivered was recently called for an event.
func (j *Journal) WasDelivered(event Piece) bool {
	r := event.delivery()
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.hasEnded(r.key, r.id)
}

// NoteDelivered records that the events have reached the runs that were listening for them.
func (j *Journal) NoteDelivered(ctx context.Context, events []Piece) error {
	byKey := map[Key][]ID{}
	for i := range events {
		r := events[i].delivery()
		byKey[r.key] = append(byKey[r.key], r.id)
	}
	for k, ids := range byKey {
		if err := j.append(ctx, markerOf(k, ids)); err != nil {
			return err
		}
		j.mu.Lock()
		j.x.end(k, ids, false, time.Now())
		j.mu.Unlock()
	}
	return nil
}

// Overdue returns the key to which events move when they expire under k. Only runs that failed and were redriven listen on that key, to get
// the events that they missed.
func (k Key) Overdue() Key { return KeyOf("overdue", k.String()) }

// AsOverdue returns a copy of p that keeps an expired event until the given time, in case a dead-lettered run is redriven. The part must
// have EventRole or LetterRole.
func (p Part) AsOverdue(until time.Time) Part {
	if p.Role == EventRole {
		p.Key = p.Key.Overdue()
	}
	const hashBit = 1 << 16
	p.ID, p.Deadline, p.Late = p.ID^hashBit, until, true // use a new ID, since the old one is about to be marked consumed
	return p
}

// HasRoomForOverdue reports whether one more expired event can be kept for redriven runs, without crowding out waiting runs.
func (j *Journal) HasRoomForOverdue() bool {
	const maxEvents = 100_000
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.used-j.x.inFirstSlot < maxEvents && j.x.share.room.waiting.Load() < max(j.Budget()/bytesPerPart, minParts)/4
}
