package limits

import (
	"maps"
	"slices"
	"time"
)

// Holder gets tickets for the calls of one task, and lets them wait in memory. It belongs to one goroutine.
type Holder struct {
	room    *Room
	granted chan struct{}

	// The Room's lock guards these.
	spare  []*Ticket
	queued map[Ref]Line
	last   Ref
}

// Holder returns a Holder, which has to be closed. woken is the ticket for which the task was started, or nil.
func (room *Room) Holder(woken *Ticket) *Holder {
	h := &Holder{room: room, granted: make(chan struct{}, 1), queued: map[Ref]Line{}}
	if woken != nil {
		h.spare = []*Ticket{woken}
	}
	return h
}

// Take returns a ticket that the Holder was granted, or else is Room.Try.
func (h *Holder) Take(line Line) *Ticket {
	if t := h.takeSpare(line); t != nil {
		return t
	}
	return h.room.Try(line)
}

func (h *Holder) takeSpare(line Line) (t *Ticket) {
	h.room.mu.Lock()
	defer h.room.mu.Unlock()
	if i := slices.IndexFunc(h.spare, func(t *Ticket) bool { return t.isFor(line) }); i >= 0 {
		t = h.spare[i]
		h.spare = slices.Delete(h.spare, i, i+1)
	}
	return t
}

// WaitIn has the Holder wait in these lines, and in no others.
func (h *Holder) WaitIn(lines ...Line) {
	unwanted, added := h.replace(lines)
	for _, t := range unwanted {
		t.End()
	}
	for ref, line := range added {
		h.room.Queue(line, h, ref, time.Now(), false)
	}
}

func (h *Holder) replace(lines []Line) (unwanted []*Ticket, added map[Ref]Line) {
	h.room.mu.Lock()
	defer h.room.mu.Unlock()
	h.spare = slices.DeleteFunc(h.spare, func(t *Ticket) bool {
		wanted := slices.ContainsFunc(lines, t.isFor)
		if !wanted {
			unwanted = append(unwanted, t)
		}
		return !wanted
	})
	maps.DeleteFunc(h.queued, func(_ Ref, l Line) bool { return !slices.Contains(lines, l) })
	queued, added := slices.Collect(maps.Values(h.queued)), map[Ref]Line{}
	for _, line := range lines {
		if !slices.Contains(queued, line) {
			h.last.ID++
			h.queued[h.last], added[h.last] = line, line
		}
	}
	return unwanted, added
}

// Granted yields a value when Take may have a ticket. h may be nil.
func (h *Holder) Granted() <-chan struct{} {
	if h == nil {
		return nil
	}
	return h.granted
}

// Close leaves all lines, and ends the tickets that were not taken.
func (h *Holder) Close() { h.WaitIn() }

// Waits implements Owner.
func (h *Holder) Waits(r Ref) bool {
	_, waits := h.queued[r]
	return waits
}

// Grant implements Owner.
func (h *Holder) Grant(r Ref, t *Ticket) {
	delete(h.queued, r)
	h.spare = append(h.spare, t)
	select {
	case h.granted <- struct{}{}:
	default:
	}
}
