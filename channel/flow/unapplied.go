package flow

import (
	"maps"
	"slices"
)

// Unapplied has the versions of flows that a program has read and not yet applied, the oldest first, by the log of each flow's
// first channel. A program that lags applies only its newest table, but events need the versions between to find their steps.
type Unapplied map[string][]Version

// Add notes the versions that a table has.
func (u Unapplied) Add(t *Table) {
	all := newRows(t, nil)
	for key, c := range firstChannels(t) {
		if versions := continued(u[c.LogName()], all[key].versions()); len(versions) > 0 {
			u[c.LogName()] = versions[max(0, len(versions)-mostVersions):]
		}
	}
}

// Remember is like the function of that name, and adds the versions that were read between the two tables.
func (u Unapplied) Remember(former, next *Table) {
	past, first := newRows(former, nil), firstChannels(next)
	for key, versions := range u.upTo(next) {
		r := new(row)
		r.setVersions(continued(past[key].versions(), versions))
		past[key] = r
	}
	for key, r := range newRows(next, past) {
		if c := first[key]; c != nil && len(r.versions()) > 1 {
			c.Versions = r.versions()
		}
	}
}

// Applied forgets the versions up to a table's versions, and the flows that the table lacks. A deleted flow that is still in the
// table may come back, and keeps them until then.
func (u Unapplied) Applied(t *Table) {
	first, logs := firstChannels(t), make(map[string]bool, len(t.Channels))
	for key, versions := range u.upTo(t) {
		log := first[key].LogName()
		u[log] = u[log][min(len(versions), len(u[log])):]
	}
	for _, c := range t.Channels {
		logs[c.LogName()] = true
	}
	maps.DeleteFunc(u, func(log string, left []Version) bool { return len(left) == 0 || !logs[log] })
}

// upTo returns the versions of each flow up to its version in a table.
func (u Unapplied) upTo(t *Table) map[rowKey][]Version {
	if len(u) == 0 {
		return nil
	}
	all, found := newRows(t, nil), make(map[rowKey][]Version)
	for key, c := range firstChannels(t) {
		if read, r := u[c.LogName()], all[key]; r != nil {
			found[key] = read[:lastIndex(read, r.sums)+1]
		}
	}
	return found
}

// continued returns past and then more, which may begin with the last versions of past.
func continued(past, more []Version) []Version {
	both := min(len(past), len(more))
	for !slices.EqualFunc(past[len(past)-both:], more[:both], sameSteps) {
		both--
	}
	return slices.Concat(past, more[both:])
}

func sameSteps(a, b Version) bool { return a.Steps == b.Steps }

// firstChannels returns the channel that begins each flow, unless that is deleted.
func firstChannels(t *Table) map[rowKey]*Channel {
	first := make(map[rowKey]*Channel)
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			if s.Part.Flow != "" && s.Part.Number == 0 && !c.Draining {
				first[s.rowKey()] = c
			}
		}
	}
	return first
}
