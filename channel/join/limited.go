package join

import (
	"container/heap"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// An event or a run that waits for a limit is a part, too: the journal finds one among millions at a fixed cost. Its owner says when the
// wait ends. What the part waits for is in a header of its own, so a release without limits still keeps the part.
const (
	linesHeader = "sidestep-limit"
	limitedName = "a limited call"
	// limitedWait is the longest wait. The call then joins its line anew.
	limitedWait = 366 * 24 * time.Hour
)

// LimitedRole is that of an event that waits for the limit of its step. It is alone under its key.
const LimitedRole Role = "limited"

var limitedID = newID(1, 2, string(LimitedRole))

// LimitedPart returns the part of such an event.
func LimitedPart(k Key, id string, now time.Time, lines string) Part {
	p := Part{Key: k, ID: limitedID, Since: now, Outcome: Arrived, Subject: id, Role: LimitedRole}
	p.WaitIn(lines)
	return p
}

// WaitIn makes p wait for a limit as well. It need not have a Deadline.
func (p *Part) WaitIn(lines string) {
	if p.Name, p.Lines = limitedName, lines; p.Deadline.IsZero() {
		p.Deadline = p.Since.Add(limitedWait)
	}
}

// IsLimited reports whether p waits for a limit. An older release may have dropped its Lines.
func (p *Part) IsLimited() bool { return p.Role != "" && p.Name == limitedName }

// Headers returns Header, and the header for Lines if there are any.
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

// LimitedEvent returns the ID of the lease's part, and whether that has the LimitedRole.
func (c *Claim) LimitedEvent() (ID, bool) { return c.parts[0].id, c.parts[0].id == limitedID }

// Limited returns how many of the Waiting keys wait for a limit, and how many parts do so or are leased after it.
func (j *Journal) Limited() (keys, parts int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.dues.limitedKeys, j.x.limited
}

// Has reports whether a part waits, and is in no lease.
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

// Wake leases the key of a part, as Complete. Without a Claim, later reports that the part waits behind an earlier lease of its key.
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

// Reschedule gives the key of a part another deadline, if it waits.
func (j *Journal) Reschedule(k Key, id ID, due time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.x.find(k, id) != 0 && j.x.waits(k) && !j.x.isDueAtOnce(k) {
		first := j.x.at(j.x.first(k))
		first.due = j.x.tickAfter(due)
		heap.Fix(&j.x.dues, int(first.at))
	}
}
