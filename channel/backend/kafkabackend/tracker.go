package kafkabackend

// state is the delivery state of one record for one group.
type state uint8

const (
	waiting state = iota // not delivered yet
	again                // awaiting redelivery
	held                 // assigned to a member, but not acked
	settled              // acked, or there is no record at this offset
)

// tracker holds the delivery state of a partition's records for one group. It stores only a range of offsets, starting at the field
// "base". Records before that range are acked, and records after it are still to be delivered.
type tracker struct {
	base   int64
	states []state // states[begin+i] is the state of offset base+i
	begin  int     // index of offset base in states
	done   int     // number of acked offsets above base
}

// end returns the first offset that has no state yet.
func (t *tracker) end() int64 { return t.base + int64(len(t.states)-t.begin) }

func (t *tracker) of(offset int64) state {
	switch {
	case offset < t.base:
		return settled
	case offset >= t.end():
		return waiting
	}
	return t.states[t.begin+int(offset-t.base)]
}

// set updates a record's state and reports whether it changed. An acked (settled) record never changes again.
func (t *tracker) set(offset int64, s state) bool {
	old := t.of(offset)
	if old == s || old == settled {
		return false
	}
	for t.end() <= offset {
		t.states = append(t.states, waiting)
	}
	t.states[t.begin+int(offset-t.base)] = s
	if s == settled {
		t.done++
		t.advance()
	}
	return true
}

func (t *tracker) advance() {
	for t.begin < len(t.states) && t.states[t.begin] == settled {
		t.begin++
		t.base++
		t.done--
	}
	if t.begin > 64 && t.begin > len(t.states)/2 {
		t.states = t.states[:copy(t.states, t.states[t.begin:])]
		t.begin = 0
	}
}

// skip marks all records below the given offset as acked, and returns how many were unacked.
func (t *tracker) skip(to int64) (n int64) {
	if to <= t.base {
		return 0
	}
	n = to - t.base
	if to >= t.end() {
		n -= int64(t.done)
		*t = tracker{base: to, states: t.states[:0]}
		return n
	}
	for range to - t.base {
		if t.states[t.begin] == settled {
			t.done--
			n--
		}
		t.begin++
	}
	t.base = to
	t.advance()
	return n
}

// position returns the acked offsets in the form in which they are committed.
func (t *tracker) position() position {
	p := position{prefix: t.base}
	if t.done == 0 {
		return p
	}
	for i, s := range t.states[t.begin:] {
		if s == settled {
			p.acked = append(p.acked, t.base+int64(i))
		}
	}
	return p
}
