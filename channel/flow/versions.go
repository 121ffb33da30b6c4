package flow

import (
	"iter"
	"slices"
	"time"
)

// A flow remembers its versions, because an event may wait through many edits. Comparing [a, b, c] directly with [a, x, y, c]
// does not show what became of b. The intermediate version [a, y, c] does: b's address changed to y, and x was added later.

// maxVersions limits the versions remembered per flow. An event from a forgotten version finds its step by comparing that version directly
// with the current one.
const maxVersions = 32

// Version describes the steps of a Sequence or Parallel at one time. It holds only hashes, so it cannot leak a URL's password.
type Version struct {
	Steps Steps
	// Identities holds the Step.Identity of each step.
	Identities []string
	// Replies holds a hash of the reply address of each branch of a Parallel.
	Replies Steps `json:",omitempty"`
}

// versions returns the flow's version history. r may be nil.
func (r *row) versions() []Version {
	if r == nil {
		return nil
	}
	return *r.past.Load()
}

func (r *row) setVersions(all []Version) {
	all = all[max(0, len(all)-maxVersions):]
	r.past.Store(&all)
}

// remember appends the flow's current version to its history.
func (r *row) remember(addresses []string, replies Steps) {
	past := r.versions()
	if n := len(past); n > 0 && past[n-1].Steps == r.sums {
		if past[n-1].Replies == replies {
			return
		}
		past = past[:n-1]
	}
	own := Version{Steps: r.sums, Replies: replies, Identities: make([]string, len(addresses))}
	for i, address := range addresses {
		own.Identities[i] = r.identityAt(r.sums, i, address)
	}
	r.setVersions(append(slices.Clip(past), own))
}

// Remember copies each edited flow's version history into the next table (Channel.Versions). Call it before saving that table to disk: the
// Dispatcher keeps the history only in memory, and would lose it on restart.
func Remember(former, next *Table) { Unapplied(nil).Remember(former, next) }

// between returns the range of versions [from, to], or nil if the flow does not remember both in that order.
func (r *row) between(from, to Steps) []Version {
	all, end := r.versions(), -1
	for i, v := range slices.Backward(all) {
		if end < 0 && v.Steps == to {
			end = i
		}
		if end >= 0 && v.Steps == from {
			return all[i : end+1]
		}
	}
	return nil
}

// fates maps each step of an old flow version to its position in a newer one, following all known edits in between.
func (r *row) fates(from, to Steps) []fate {
	edit := Steps.fatesInSequence
	if r.parallel {
		edit = Steps.fatesInParallel
	}
	way := r.between(from, to)
	if len(way) <= 2 {
		return edit(from, to)
	}
	all := edit(from, way[1].Steps)
	for i := 2; i < len(way); i++ {
		next := edit(way[i-1].Steps, way[i].Steps)
		for n := range all {
			all[n] = all[n].then(next)
		}
	}
	// If a step was removed and its address later added again, treat the two as the same step.
	for n, back := range from.match(to) {
		taken := func(f fate) bool { return f.isOne() && f.now[0] == back }
		if back < 0 || all[n].isOne() || slices.ContainsFunc(all, taken) {
			continue
		}
		for other, f := range all {
			now := slices.DeleteFunc(f.now, func(to int) bool { return to == back })
			all[other] = fate{now: now, unclear: f.unclear && len(now) > 0}
		}
		all[n] = fate{now: []int{back}}
	}
	return all
}

// Heir finds a Parallel branch that can forward the answer of a removed branch, because it has the same reply address. It returns nil if
// there is none. Pass the record's RecordedSteps and Run.Way.
//
// The bool is false if the answer can be dropped, because the removed branch had no reply address.
func (s *Step) Heir(were Steps, way Way) (heir *Step, wanted bool) {
	order, i, _ := s.row.locate(s, were, way)
	all := s.row.versions()
	at := lastIndex(all, order)
	// We no longer know the removed branch's reply address. So only that branch itself can forward the answer, if it is still draining.
	if at < 0 || i >= all[at].Replies.Len() {
		if s.Removed() && i < order.Len() && order.at(i) == StepsAt(s.address()) {
			return s, true
		}
		return nil, true
	}
	reply := all[at].Replies.at(i)
	for _, branch := range append([]*Step{s}, s.row.steps...) {
		if branch != nil && StepsAt(branch.replyAddress()) == reply {
			return branch, true
		}
	}
	return nil, reply != StepsAt("")
}

// Knows reports whether this process remembers the given Steps as a version of s's flow. If not, the version may come from an
// edit that has not reached this process yet.
func (v *View) Knows(s *Step, steps Steps) bool {
	r := v.rows[s.rowKey()]
	return r == nil || steps == "" || steps == r.sums || lastIndex(r.versions(), steps) >= 0
}

// hadAny reports whether the given version shares a step with any version that the flow remembers. r may be nil.
func (r *row) hadAny(steps Steps) bool {
	return slices.ContainsFunc(r.versions(), func(v Version) bool {
		return slices.ContainsFunc(steps.match(v.Steps), func(n int) bool { return n >= 0 })
	})
}

func lastIndex(all []Version, steps Steps) int {
	for i, v := range slices.Backward(all) {
		if v.Steps == steps {
			return i
		}
	}
	return -1
}

// Versions returns the versions of the flow that contains s, oldest first.
func (v *View) Versions(s *Step) []Version { return v.rows[s.rowKey()].versions() }

// EditedSince yields one step of each flow whose version in v differs from its version in the given earlier View.
func (v *View) EditedSince(former *View) iter.Seq[*Step] {
	return func(yield func(*Step) bool) {
		for key, r := range v.rows {
			was, now := former.rows[key].versions(), r.versions()
			if len(now) > 1 && r.steps[0] != nil && (len(was) == 0 || was[len(was)-1].Steps != now[len(now)-1].Steps) && !yield(r.steps[0]) {
				return
			}
		}
	}
}

// GoneSince returns one step of each flow that is in the given earlier View but not in v. The steps belong to the earlier View.
func (v *View) GoneSince(former *View) (all []*Step) {
	for key, r := range former.rows {
		if v.rows[key] != nil || len(r.versions()) == 0 {
			continue
		}
		if i := slices.IndexFunc(r.steps, func(s *Step) bool { return s != nil }); i >= 0 {
			all = append(all, r.steps[i])
		}
	}
	return all
}

// Recall fills gaps in this View's version history of s's flow, using the list of versions that another process has seen.
func (v *View) Recall(s *Step, seen []Version) {
	r, now := v.rows[s.rowKey()], time.Now()
	if r == nil {
		return
	}
	defer r.recalled.Store(&now)
	own := r.versions()
	if len(own) == 0 {
		return
	}
	newest := lastIndex(seen, own[len(own)-1].Steps)
	if newest >= 0 {
		seen = seen[:newest+1] // ignore later edits, which have not reached this process yet
		if !slices.ContainsFunc(own, func(v Version) bool { return lastIndex(seen, v.Steps) < 0 }) && len(seen) >= len(own) {
			r.setVersions(seen)
			return
		}
	}
	// Merge the two histories. For example, their [v1 v2 v3] and our [v2 v3 v4] give [v1 v2 v3 v4].
	for n := len(own); n > 0; n-- {
		if upTo := seen[:lastIndex(seen, own[n-1].Steps)+1]; hasInOrder(upTo, own[:n]) {
			if newest < 0 && !slices.ContainsFunc(own[n:], func(v Version) bool { return lastIndex(seen[len(upTo):], v.Steps) >= 0 }) {
				upTo = seen // nobody has noted our last edits yet, so they follow those that we missed: our [v2 v4] gives [v1 v2 v3 v4] too
			}
			r.setVersions(slices.Concat(upTo, own[n:]))
			return
		}
	}
	r.setVersions(slices.Concat(seen, own))
}

// hasInOrder reports whether the second slice is a subsequence of the first.
func hasInOrder(all, some []Version) bool {
	for _, v := range all {
		if len(some) > 0 && sameSteps(v, some[0]) {
			some = some[1:]
		}
	}
	return len(some) == 0
}

// Recalled returns when Recall was last called for the flow of s; the zero time if it was not.
func (v *View) Recalled(s *Step) time.Time {
	if r := v.rows[s.rowKey()]; r != nil && r.recalled.Load() != nil {
		return *r.recalled.Load()
	}
	return time.Time{}
}
