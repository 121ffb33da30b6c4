package flow

import (
	"iter"
	"slices"
	"time"
)

// An event may wait through many edits. Compared at once, [a, b, c] and [a, x, y, c] do not say which step b is. The
// versions between them do: [a, y, c] has given b a new address, and x has come later. So a flow remembers its versions.

// mostVersions limits how many. An older event is compared with today's version at once.
const mostVersions = 32

// Version is the steps that a Sequence or Parallel had at some time. It has no address, and so no password.
type Version struct {
	Steps Steps
	// Identities has the Step.Identity of each.
	Identities []string
	// Replies has a sum for the reply of each branch of a Parallel.
	Replies Steps `json:",omitempty"`
}

// versions returns the versions of a row, which may be nil.
func (r *row) versions() []Version {
	if r == nil {
		return nil
	}
	return *r.past.Load()
}

func (r *row) setVersions(all []Version) {
	all = all[max(0, len(all)-mostVersions):]
	r.past.Store(&all)
}

// remember makes the row's own version its newest.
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

// Remember sets Channel.Versions in next, for each flow that is edited or has been: former is the table before. A
// Dispatcher remembers the versions of the tables that it gets; a program that stores its table needs this to bridge a restart.
// It changes the channels of next that begin such a flow.
func Remember(former, next *Table) { Unapplied(nil).Remember(former, next) }

// between returns the versions from one to a later one, or nil if the flow does not remember both in that order.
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

// fates returns what has become of each step of one version in another.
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
	// A step that was removed and put back is the same step.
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

// Heir returns the branch that takes the answer of a removed branch to the reply that it had. were and way are as in StepFor. It
// is nil if no branch has that reply; wanted is false if there was none.
func (s *Step) Heir(were Steps, way Way) (heir *Step, wanted bool) {
	order, i, _ := s.row.locate(s, were, way)
	all := s.row.versions()
	at := lastIndex(all, order)
	if at < 0 || i >= all[at].Replies.Len() { // the version is forgotten, but a lost position may still be the branch's own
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

// Knows reports whether the flow of s has had these steps, as far as this process remembers. If not, they may be of an
// edit that has yet to arrive.
func (v *View) Knows(s *Step, steps Steps) bool {
	r := v.rows[s.rowKey()]
	return r == nil || steps == "" || steps == r.sums || lastIndex(r.versions(), steps) >= 0
}

func lastIndex(all []Version, steps Steps) int {
	for i, v := range slices.Backward(all) {
		if v.Steps == steps {
			return i
		}
	}
	return -1
}

// Versions returns the versions of the flow of s, the newest last.
func (v *View) Versions(s *Step) []Version { return v.rows[s.rowKey()].versions() }

// EditedSince returns a step of each flow that has a new version since the View before v.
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

// GoneSince returns a step of each flow that the View before v had, and v lacks. The steps are of that View.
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

// Recall adds to the versions of the flow of s the older ones that another process has seen.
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
	if newest := lastIndex(seen, own[len(own)-1].Steps); newest >= 0 {
		seen = seen[:newest+1] // the others are edits that have yet to arrive here
		if !slices.ContainsFunc(own, func(v Version) bool { return lastIndex(seen, v.Steps) < 0 }) && len(seen) >= len(own) {
			r.setVersions(seen)
			return
		}
	}
	for n := len(own); n > 0; n-- { // up to a version that both have, the other process may know more
		if upTo := seen[:lastIndex(seen, own[n-1].Steps)+1]; hasInOrder(upTo, own[:n]) {
			r.setVersions(slices.Concat(upTo, own[n:]))
			return
		}
	}
	r.setVersions(slices.Concat(seen, own))
}

// hasInOrder reports whether all has some versions in their order, with or without others between them.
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
