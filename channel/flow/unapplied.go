package flow

import (
	"maps"
	"slices"
)

// Unapplied keeps the flow versions that a lagging process skips when it jumps to the newest routing table. Waiting events need those
// versions to find their steps. The key is the flow's first channel, and versions are oldest first.
type Unapplied map[string][]Version

// Add records the versions of the flows in t.
func (u Unapplied) Add(t *Table) {
	all := newRows(t, nil)
	for key, c := range firstChannels(t) {
		if versions := continued(u[c.LogName()], all[key].versions()); len(versions) > 0 {
			u[c.LogName()] = versions[max(0, len(versions)-maxVersions):]
		}
	}
}

// Remember is like the function Remember, but also records the flow versions that were skipped between the two tables.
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

// Applied is called once table t is in effect. It forgets each flow's versions up to and including the version in t. A deleted flow is
// forgotten entirely, but only after it has drained and left the table, because it may be recreated until then.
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

// upTo returns, for each flow, the versions that applying table t would skip, followed by the version in t.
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

// continued concatenates two lists of versions, removing any overlap between the end of the first and the start of the second.
func continued(past, more []Version) []Version {
	both := min(len(past), len(more))
	for !slices.EqualFunc(past[len(past)-both:], more[:both], sameSteps) {
		both--
	}
	return slices.Concat(past, more[both:])
}

func sameSteps(a, b Version) bool { return a.Steps == b.Steps }

// firstChannels returns the first channel of each flow that is not draining.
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
