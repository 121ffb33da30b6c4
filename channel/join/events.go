package join

import (
	"context"
	"slices"
	"time"
)

// EventPart returns the part of an event that waits for the listens with a name. usual is the first of the names that their
// filter gives the event: it is delivered under one of them, or under several at once, and then no more.
func EventPart(name, usual Key, source, id string, sent, until time.Time) Part {
	p := PartFor(name, EventRole, name, source, id, sent, until)
	p.Keys = p.Keys.With(usual)
	return p
}

// Names returns the name and the usual name of an EventPart, or of an event in a mailbox.
func (p *Part) Names() (name, usual Key) {
	all := slices.Collect(p.Keys.All())
	if len(all) == 0 {
		return p.Key, p.Key
	}
	return all[0], all[len(all)-1]
}

// delivery stands in a mark for an event that has reached a mailbox. The id of its part would not do: that also ends when
// nobody has listened in time, and then the sender may try again.
func (p *Piece) delivery() ref {
	_, usual := p.Names()
	return ref{usual, newID(1, 2, "delivered", p.Event.Source, p.Event.ID)}
}

// WasDelivered reports whether NoteDelivered has lately been called for an event.
func (j *Journal) WasDelivered(event Piece) bool {
	r := event.delivery()
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.hasEnded(r.key, r.id)
}

// NoteDelivered notes that some events have reached the runs that listened.
func (j *Journal) NoteDelivered(ctx context.Context, events []Piece) error {
	byKey := map[Key][]ID{}
	for i := range events {
		r := events[i].delivery()
		byKey[r.key] = append(byKey[r.key], r.id)
	}
	for k, ids := range byKey {
		if err := j.append(ctx, markOf(k, ids)); err != nil {
			return err
		}
		j.mu.Lock()
		j.x.end(k, ids, false, time.Now())
		j.mu.Unlock()
	}
	return nil
}

// Overdue returns the key under which the events for a name are kept beyond their time. Only redriven runs listen to it.
func (k Key) Overdue() Key { return KeyOf("overdue", k.String()) }

// AsOverdue returns the part of an event, in a mailbox or not, that is kept beyond its time. It is Late.
func (p Part) AsOverdue(until time.Time) Part {
	if p.Role == EventRole {
		p.Key = p.Key.Overdue()
	}
	const hashBit = 1 << 16
	p.ID, p.Deadline, p.Late = p.ID^hashBit, until, true // a mark is about to end the former id
	return p
}

// HasRoomForOverdue reports whether one more event can be kept without taking the room of runs.
func (j *Journal) HasRoomForOverdue() bool {
	const mostEvents = 100_000
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.used-j.x.inFirstSlot < mostEvents && j.x.share.room.waiting.Load() < max(j.Budget()/bytesPerPart, leastParts)/4
}
