package join

import (
	"container/heap"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Events and workflow runs that are throttled by a rate or concurrency limit also wait in the journal. It suits them because it can fetch
// any one of millions in constant time. The journal only stores them: its caller enforces the limits.
const (
	// linesHeader names the limits that a part waits for. It is separate so that older releases can still parse the part's main header.
	linesHeader = "sidestep-limit"
	limitedName = "a limited call"
	// limitedWait is the default timeout of a part that waits for a rate or concurrency limit. When it expires, the part is queued again.
	limitedWait = 366 * 24 * time.Hour
)

// LimitedRole marks an event that is throttled by its step's limit. It is the only part under its key.
const LimitedRole Role = "limited"

var limitedID = newID(1, 2, string(LimitedRole))

// LimitedPart returns the part for an event that is throttled by its step's limit.
func LimitedPart(k Key, id string, now time.Time, lines string) Part {
	p := Part{Key: k, ID: limitedID, Since: now, Outcome: Arrived, Subject: id, Role: LimitedRole}
	p.WaitIn(lines)
	return p
}

// WaitIn marks p as throttled. Each rate or concurrency limit has queues, and the lines argument encodes the ones in which p waits.
func (p *Part) WaitIn(lines string) {
	if p.Name, p.Lines = limitedName, lines; p.Deadline.IsZero() {
		p.Deadline = p.Since.Add(limitedWait)
	}
}

// IsLimited reports whether p waits for a rate or concurrency limit. It tests p.Name, because older releases do not preserve p.Lines.
func (p *Part) IsLimited() bool { return p.Role != "" && p.Name == limitedName }

// Headers returns the record headers that encode p: p.Header(), plus one for p.Lines if that is set.
func (p *Part) Headers() []backend.Header {
	if p.Lines == "" {
		return []backend.Header{p.Header()}
	}
	return []backend.Header{p.Header(), {Name: linesHeader, Value: p.Lines}}
}

func linesOf(r *backend.Record) string {
	if i := slices.IndexFunc(r.Header, func(h backend.Header) bool { return h.Name == linesHeader }); i >= 0 {
		return r.Header[i].Value
	}
	return ""
}

// LimitedEvent reports whether c holds an event that is throttled by a rate or concurrency limit, and returns that part's ID.
func (c *Claim) LimitedEvent() (ID, bool) { return c.parts[0].id, c.parts[0].id == limitedID }

// Limited counts the keys and parts held back by a rate or concurrency limit. Leased parts count too.
func (j *Journal) Limited() (keys, parts int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.dues.limitedKeys, j.x.limited
}

// Has reports whether a part is waiting and not leased.
func (j *Journal) Has(k Key, id ID) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.has(k, id)
}

func (x *index) has(k Key, id ID) bool {
	if c := x.leases[k]; c != nil {
		for i := range c.parts {
			if c.parts[i].id == id {
				return false
			}
		}
	}
	return x.find(k, id) != 0
}

// Wake lets the caller process a waiting part before its deadline. It returns a Claim, which gives exclusive access to the part's key, or
// nil if the part does not exist. If someone else has claimed the key, Wake returns (nil, true), and the caller should try again.
func (j *Journal) Wake(k Key, id ID) (c *Claim, later bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if has := !j.moved && j.x.has(k, id); !has || !j.x.waits(k) {
		return nil, has
	}
	if c = j.x.lease(k); c.Reason == TimedOut {
		c.Reason = Complete
	}
	return c, false
}

// Reschedule changes the deadline of a part's key, if the part is still waiting.
func (j *Journal) Reschedule(k Key, id ID, due time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.x.find(k, id) != 0 && j.x.waits(k) && !j.x.isDueAtOnce(k) {
		first := j.x.at(j.x.first(k))
		first.due = j.x.tickAfter(due)
		heap.Fix(&j.x.dues, int(first.at))
	}
}
