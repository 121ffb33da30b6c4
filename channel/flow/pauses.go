package flow

import "slices"

// FollowPauses decides which steps are paused after flows were edited. The callback reports whether a subscription was paused in the former
// table. The result says the same for the next table, and covers the Sequences and Parallels that have not been deleted.
//
//	paused before   edit                     paused after
//	b               [a b c] --> [b c]        b              a step stays paused, even if its number or address changes
//	b               [a b c] --> [a c]        none
//	b               [a b c] --> [a x y c]    x y            either new step may have replaced b
//	a b             [a b]   --> [x a b]      x a b          all steps were paused, so new ones are too
//
// A subscription that the flow no longer has is never paused, so that its events can move on. A Parallel's filter is paused along
// with its branch.
func FollowPauses(former, next *Table, paused func(*Subscription) bool) map[*Subscription]bool {
	were, are, formerRows := membersOf(former), membersOf(next), newRows(former, nil)
	goesOn := func(s *Subscription) bool { return s == nil || !paused(s) }
	all := make(map[*Subscription]bool)
	for key, r := range newRows(next, nil) {
		old := were[key]
		if key.filter || old == nil || len(are[key].live) == 0 || !r.complete || r.sums == "" {
			continue
		}
		sums := StepsAt(addressesOf(old.all)...) // fallback for a deleted flow, which may be missing from formerRows
		if was := formerRows[key]; was != nil {
			sums = was.sums
		}
		if sums == "" {
			continue
		}
		fates := sums.fatesInSequence(r.sums)
		if r.parallel {
			fates = sums.fatesInParallel(r.sums)
		}
		for _, row := range []rowKey{key, {key.namespace, key.flow, true}} {
			if were[row] == nil || are[row] == nil {
				continue
			}
			before := were[row].all[:min(len(were[row].all), len(fates))]
			var numbers []int
			for n, s := range before {
				if !goesOn(s) {
					numbers = append(numbers, fates[n].now...)
				}
			}
			whole := len(old.live) > 0 && !slices.ContainsFunc(before, goesOn)
			for n, s := range are[row].all {
				if s != nil {
					all[s] = whole && n < len(r.steps) || slices.Contains(numbers, n)
				}
			}
		}
	}
	return all
}

// PausedAfter returns which step numbers are paused after a Sequence is edited from s to the given version. A pause follows its step, and
// a fully paused Sequence stays fully paused.
func (s Steps) PausedAfter(paused []int, now Steps) (numbers []int) {
	whole := s != ""
	for n, f := range s.fatesInSequence(now) {
		if slices.Contains(paused, n) {
			numbers = append(numbers, f.now...)
		} else {
			whole = false
		}
	}
	if whole {
		return span{0, now.Len()}.numbers()
	}
	return slices.Compact(slices.Sorted(slices.Values(numbers)))
}

// membersOf returns the subscriptions of a table's Sequences and Parallels.
func membersOf(t *Table) map[rowKey]*members {
	all := make(map[rowKey]*members)
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			if s.Part.Flow == "" {
				continue
			}
			if all[s.rowKey()] == nil {
				all[s.rowKey()] = new(members)
			}
			all[s.rowKey()].add(c, s)
		}
	}
	return all
}
