package limits

import (
	"maps"
	"slices"
	"time"
)

// Holder acquires permits for the calls of one task while they wait in memory. It is not safe for concurrent use.
type Holder struct {
	lim     *Limiter
	granted chan struct{}

	// Limiter.mu guards the fields below.
	spare  []*Permit
	queued map[Ref]Queue
	last   Ref
}

// Holder returns a new Holder, which the caller must close. Pass the permit that the task already has, or nil.
func (lim *Limiter) Holder(woken *Permit) *Holder {
	h := &Holder{lim: lim, granted: make(chan struct{}, 1), queued: map[Ref]Queue{}}
	if woken != nil {
		h.spare = []*Permit{woken}
	}
	return h
}

// Take returns a permit that the given queue has already granted to h. If there is none, it returns the result of Limiter.Try.
func (h *Holder) Take(queue Queue) *Permit {
	if t := h.takeSpare(queue); t != nil {
		return t
	}
	return h.lim.Try(queue)
}

func (h *Holder) takeSpare(queue Queue) (t *Permit) {
	h.lim.mu.Lock()
	defer h.lim.mu.Unlock()
	if i := slices.IndexFunc(h.spare, func(t *Permit) bool { return t.isFor(queue) }); i >= 0 {
		t = h.spare[i]
		h.spare = slices.Delete(h.spare, i, i+1)
	}
	return t
}

// WaitIn makes h wait for a permit in each given queue. h leaves all other queues, and releases its unused permits there.
func (h *Holder) WaitIn(queues ...Queue) {
	unwanted, added := h.replace(queues)
	for _, t := range unwanted {
		t.End()
	}
	for ref, queue := range added {
		h.lim.Enqueue(queue, h, ref, time.Now(), false)
	}
}

func (h *Holder) replace(queues []Queue) (unwanted []*Permit, added map[Ref]Queue) {
	h.lim.mu.Lock()
	defer h.lim.mu.Unlock()
	h.spare = slices.DeleteFunc(h.spare, func(t *Permit) bool {
		wanted := slices.ContainsFunc(queues, t.isFor)
		if !wanted {
			unwanted = append(unwanted, t)
		}
		return !wanted
	})
	maps.DeleteFunc(h.queued, func(_ Ref, l Queue) bool { return !slices.Contains(queues, l) })
	queued, added := slices.Collect(maps.Values(h.queued)), map[Ref]Queue{}
	for _, queue := range queues {
		if !slices.Contains(queued, queue) {
			h.last.ID++
			h.queued[h.last], added[h.last] = queue, queue
		}
	}
	return unwanted, added
}

// Granted returns a channel that is signalled when Take may succeed. A nil h yields a nil channel.
func (h *Holder) Granted() <-chan struct{} {
	if h == nil {
		return nil
	}
	return h.granted
}

// Close removes the Holder from all queues, and releases the permits that were granted but not taken.
func (h *Holder) Close() { h.WaitIn() }

// Waits implements Owner.
func (h *Holder) Waits(r Ref) bool {
	_, waits := h.queued[r]
	return waits
}

// Grant implements Owner.
func (h *Holder) Grant(r Ref, t *Permit) {
	delete(h.queued, r)
	h.spare = append(h.spare, t)
	select {
	case h.granted <- struct{}{}:
	default:
	}
}
