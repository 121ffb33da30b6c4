package servers

import (
	"hash/maphash"
	"slices"
	"time"
)

const (
	// A Group remembers up to maxFailedEvents events with maxFailedPods pods each, until no call has failed for forgetAfter.
	maxFailedEvents, maxFailedPods = 4096, 8
	forgetAfter                    = time.Hour
	// otherPodWait is how long after its failure an event waits for another pod, although the pod at which it failed is free.
	otherPodWait = time.Minute
)

// failedEvents remembers at which pods events have failed. Group.mu guards it.
type failedEvents struct {
	byID   map[uint64]*failedEvent // keyed by hash, because a sender chooses the length of an id
	forget *time.Timer
}

type failedEvent struct {
	pods []*member // the latest last
	at   time.Time // of the latest failure
	// counted is set once a failure has counted against a pod. That pod is "blamed" until it is excused, and had "successes" at the time.
	counted   bool
	blamed    *member
	successes uint64
}

var idSeed = maphash.MakeSeed()

func (f *failedEvents) find(id string) *failedEvent {
	if len(f.byID) == 0 {
		return nil
	}
	return f.byID[maphash.String(idSeed, id)]
}

func (f *failedEvents) remove(id string) {
	if len(f.byID) > 0 {
		delete(f.byID, maphash.String(idSeed, id))
	}
}

// remember records that an event has failed at m, and reports whether the event had failed there before.
func (g *Group) remember(id string, m *member) (e *failedEvent, again bool) {
	f := &g.failed
	if f.byID == nil {
		f.byID = make(map[uint64]*failedEvent)
		f.forget = time.AfterFunc(forgetAfter, func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			f.byID = nil
		})
	}
	f.forget.Reset(forgetAfter)
	if e = f.find(id); e == nil {
		for other := range f.byID {
			if len(f.byID) < maxFailedEvents {
				break
			}
			delete(f.byID, other)
		}
		if e = new(failedEvent); id != "" {
			f.byID[maphash.String(idSeed, id)] = e
		}
	}
	again = slices.Contains(e.pods, m)
	e.pods, e.at = append(e.pods[max(0, len(e.pods)+1-maxFailedPods):], m), time.Now()
	return e, again
}

// toAvoid returns the pods that e's next attempt should skip: the latest pods at which e failed, as long as a pod remains to be called.
func (g *Group) toAvoid(e *failedEvent) []*member {
	if e == nil {
		return nil
	}
	avoid, mayWait := e.pods, time.Since(e.at) < otherPodWait
	remains := func(m *member) bool {
		return !slices.Contains(avoid, m) && g.leftOut(m) == "" && (mayWait || g.hasRoom(m))
	}
	for len(avoid) > 0 && !slices.ContainsFunc(g.listed, remains) {
		avoid = avoid[1:]
	}
	return avoid
}
