package join

import (
	"context"
	"time"
)

// Withdraw permanently removes some of a key's parts, and ends any Claim on them. The first list holds the parts to remove. The second
// holds the key's other parts, which keep waiting until their deadlines.
func (j *Journal) Withdraw(ctx context.Context, gone, staying []Part) error {
	var ids []ID
	if gone[0].ID.once() {
		ids = append(ids, closed)
	}
	for i := range gone {
		ids = append(ids, gone[i].ID)
	}
	k := gone[0].Key
	if err := j.append(ctx, markerOf(k, ids)); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.setDeadlines(staying)
	j.x.end(k, ids, false, time.Now())
	j.wakeIfDue(k)
	return nil
}

// Keep gives up claim c, and lets its parts wait until their own deadlines. Use it when a key was claimed, but reading its parts showed
// that none has expired yet.
func (j *Journal) Keep(c *Claim, parts []Part) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.x.leases[c.Key] == c {
		j.x.setDeadlines(parts)
		j.x.relink(c.Key, nil)
		j.wakeIfDue(c.Key)
	}
}

// setDeadlines extends the deadlines in the index to match parts that were just read from the journal. The two can differ if a part was
// stored a second time, with a later deadline.
func (x *index) setDeadlines(parts []Part) {
	for i := range parts {
		if h := x.find(parts[i].Key, parts[i].ID); h != 0 {
			x.at(h).deadline = max(x.at(h).deadline, x.tickAfter(parts[i].Deadline))
		}
	}
}
