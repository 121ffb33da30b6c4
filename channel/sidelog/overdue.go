package sidelog

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// sinceHeader holds the time at which an event first became due at its step, or was redriven. The record's timestamp cannot
// serve, because the event is stored again for each retry.
const sinceHeader = "sidestep-since"

// SinceOf returns when a record's event first became due.
func SinceOf(rec *backend.Delivery) time.Time {
	if ms, err := strconv.ParseInt(flow.HeaderValue(&rec.Record, sinceHeader), 10, 64); err == nil {
		return time.UnixMilli(ms)
	}
	return rec.Stored
}

// Since returns when e first became due for delivery. For a scheduled event, that is no earlier than its requested delivery time.
func Since(rec *backend.Delivery, e *event.Event) time.Time {
	since := SinceOf(rec)
	if at := e.DeliverAt(); at.After(since) {
		return at
	}
	return since
}

// SinceHeader returns the header that preserves an event's first due time when the event is stored again.
func SinceHeader(since time.Time) backend.Header {
	return backend.Header{Name: sinceHeader, Value: strconv.FormatInt(since.UnixMilli(), 10)}
}

// Overdue tracks, for each subscription, when its oldest waiting event first became due.
type Overdue struct {
	mu sync.Mutex
	of map[string][]waits // keyed by subscription UID
}

// waits describes one waiting event: when it first became due for delivery (since), and when its current backoff ends (until).
type waits struct{ since, until time.Time }

const (
	// maxWaits limits the entries per subscription. Beyond it, Oldest may report a slightly newer event than the true oldest.
	maxWaits = 64
	// fetchedWithin is how long an event still counts as waiting after its retry is due, to allow for fetching and sending it.
	fetchedWithin = 10 * time.Second
)

// Add records an event that waits for a retry, given when it first became due and when its next attempt is.
//
// We only ever report the oldest waiting event. If A is older than B and also waits until after B's retry, B will never be reported, so Add
// drops B. That leaves the list sorted by both times.
func (o *Overdue) Add(uid string, since, until time.Time) {
	w := waits{since, until.Add(fetchedWithin)}
	o.mu.Lock()
	defer o.mu.Unlock()
	all := o.of[uid]
	if slices.ContainsFunc(all, func(a waits) bool { return !a.since.After(w.since) && !a.until.Before(w.until) }) {
		return
	}
	all = slices.DeleteFunc(all, func(a waits) bool { return !a.since.Before(w.since) && !a.until.After(w.until) })
	at, _ := slices.BinarySearchFunc(all, w, func(a, b waits) int { return a.since.Compare(b.since) })
	all = slices.Insert(all, at, w)
	if len(all) > maxWaits {
		all = slices.Delete(all, maxWaits/2, maxWaits/2+1)
	}
	if o.of == nil {
		o.of = make(map[string][]waits)
	}
	o.of[uid] = all
}

// Read calls Add for a retry that was read from a side log. That is how we learn of retries that were stored before a restart.
func (o *Overdue) Read(uid string, rec *backend.Delivery) {
	if flow.HeaderValue(&rec.Record, sinceHeader) != "" {
		o.Add(uid, SinceOf(rec), flow.Due(&rec.Record))
	}
}

// Oldest returns when the subscription's oldest waiting event first became due, or the zero time if none is known.
func (o *Overdue) Oldest(uid string) time.Time {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	all := slices.DeleteFunc(o.of[uid], func(a waits) bool { return a.until.Before(now) })
	if len(all) == 0 {
		delete(o.of, uid)
		return time.Time{}
	}
	o.of[uid] = all
	return all[0].since
}
