package join

import (
	"context"
	"time"
)

// Withdraw permanently removes some of one key's parts ("gone"). The key's other parts ("staying") keep waiting until their deadlines. Any
// lease on the key ends.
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

// Keep is like Release, for a key that was due too early. Its parts wait again until their deadlines.
func (j *Journal) Keep(c *Claim, parts []Part) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.x.leases[c.Key] == c {
		j.x.setDeadlines(parts)
		j.x.relink(c.Key, nil)
		j.wakeIfDue(c.Key)
	}
}

// setDeadlines updates the index from parts that were read from the journal. If a part was stored twice, its second record may have a
// later deadline.
func (x *index) setDeadlines(parts []Part) {
	for i := range parts {
		if h := x.find(parts[i].Key, parts[i].ID); h != 0 {
			x.at(h).deadline = max(x.at(h).deadline, x.tickAfter(parts[i].Deadline))
		}
	}
}
