package flow

import "slices"

// This file matches up the steps of two versions of a flow. Steps have no names, so they are matched by address and by their
// neighbours:
//
//	[a, b, c] --> [c, a, b]       same addresses: the steps were reordered
//	[a, b, c] --> [a, x, c]       a new address between the same neighbours: x is b
//	[a, b, c] --> [a, c]          b was removed
//	[a, b, c] --> [a, x, y, c]    unclear: b may be x, or y, or neither
//	[a, b, c] --> [x, a, c]       unclear too: b may have moved, and got a new address

// fate describes what became of a step in a later version of its flow.
type fate struct {
	now     []int // the step's possible new numbers; empty if it was removed
	unclear bool
}

func (f fate) isOne() bool { return len(f.now) == 1 && !f.unclear }

// then follows a step through one more flow edit, and returns where the step ends up. edit[n] says what that edit did to step n.
func (f fate) then(edit []fate) (next fate) {
	for _, n := range f.now {
		for _, to := range edit[n].now {
			if !slices.Contains(next.now, to) {
				next.now = append(next.now, to)
			}
			next.unclear = next.unclear || f.unclear || edit[n].unclear
		}
	}
	return next
}

// fatesInSequence works out where each step of s ended up in the given newer version, treating the difference as a single edit.
func (s Steps) fatesInSequence(now Steps) []fate {
	to, taken := s.match(now), make([]bool, now.Len())
	all := make([]fate, len(to))
	for i, n := range to {
		if n >= 0 {
			all[i].now, taken[n] = []int{n}, true
		}
	}
	added := runsOf(len(taken), func(n int) bool { return !taken[n] })
	var unexplained []span
	for _, gone := range runsOf(len(to), func(i int) bool { return to[i] < 0 }) {
		before, after := -1, now.Len() // the new numbers of the steps on either side of the vanished ones
		if gone.begin > 0 {
			before = to[gone.begin-1]
		}
		if gone.end < len(to) {
			after = to[gone.end]
		}
		place := span{min(before, after) + 1, max(before, after)}
		i := slices.IndexFunc(added, func(run span) bool { return run == place || run == gone && s.Len() == now.Len() })
		if i < 0 {
			unexplained = append(unexplained, gone)
			continue
		}
		for k, n := range gone.numbers() {
			if all[n] = (fate{now: added[i].numbers(), unclear: true}); added[i].len() == gone.len() {
				all[n] = fate{now: []int{added[i].begin + k}}
			}
		}
		added = slices.Delete(added, i, i+1)
	}
	for _, gone := range unexplained {
		for _, n := range gone.numbers() {
			for _, run := range added {
				all[n] = fate{now: append(all[n].now, run.numbers()...), unclear: true}
			}
		}
	}
	return all
}

// fatesInParallel works out where each branch of s ended up in the given newer version. A branch matches by address or, if its address was
// changed, by position.
func (s Steps) fatesInParallel(now Steps) []fate {
	to := s.match(now)
	all := make([]fate, len(to))
	for i, n := range to {
		switch {
		case n >= 0:
			all[i].now = []int{n}
		case i < now.Len() && !slices.Contains(to, i):
			all[i].now = []int{i}
		}
	}
	return all
}

// Find returns the number that step n has in a later version of the flow. A step whose address was changed in place counts as the same
// step. ok is false if the step was removed.
func (s Steps) Find(n int, now Steps) (number int, ok bool) {
	if to := s.fatesInParallel(now)[n]; to.isOne() {
		return to.now[0], true
	}
	return 0, false
}

// span is the half-open range of step numbers [begin, end).
type span struct{ begin, end int }

func (s span) len() int { return s.end - s.begin }

func (s span) numbers() (all []int) {
	for n := s.begin; n < s.end; n++ {
		all = append(all, n)
	}
	return all
}

// runsOf returns the maximal spans within [0, limit) for which the given predicate is true.
func runsOf(limit int, holds func(int) bool) (all []span) {
	for n := range limit {
		switch last := len(all) - 1; {
		case !holds(n):
		case last >= 0 && all[last].end == n:
			all[last].end++
		default:
			all = append(all, span{n, n + 1})
		}
	}
	return all
}

// match maps each step of s to its number in the given version, or to -1 if its address is gone. Because two steps may share an
// address, the common prefix and suffix are matched first, as in a diff. The remaining steps are matched by address.
func (s Steps) match(now Steps) []int {
	to := make([]int, s.Len())
	for i := range to {
		to[i] = -1
	}
	begin, end, shift := 0, s.Len(), now.Len()-s.Len()
	for begin < min(end, now.Len()) && s.at(begin) == now.at(begin) {
		to[begin] = begin
		begin++
	}
	for end > begin && end+shift > begin && s.at(end-1) == now.at(end-1+shift) {
		end--
		to[end] = end + shift
	}
	for i := begin; i < end; i++ {
		for j := begin; j < end+shift; j++ {
			if s.at(i) == now.at(j) && !slices.Contains(to, j) {
				to[i] = j
				break
			}
		}
	}
	return to
}
