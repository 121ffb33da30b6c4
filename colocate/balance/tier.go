package balance

import "sync"

// tier is an immutable group of replicas: either the replicas in this process's zone, or all of them.
type tier struct {
	candidates []candidate
	byID       map[string]*member
	schedule   func() []uint32 // turn order for Weighted; built lazily
	maglev     func() []uint32 // lookup table for Maglev; built lazily
	tableSize  int
}

type candidate struct {
	*member
	weight int
}

// newTier builds a group of replicas to pick from. If it replaces an earlier group, pass that as old, and otherwise nil.
func newTier(cs []candidate, old *tier) *tier {
	t := &tier{candidates: cs, byID: make(map[string]*member, len(cs))}
	for _, c := range cs {
		t.byID[c.id] = c.member
	}
	t.tableSize = tableSize(len(cs))
	if old != nil {
		// Never shrink the table, because changing its size remaps nearly all keys.
		t.tableSize = max(t.tableSize, old.tableSize)
	}
	t.schedule = sync.OnceValue(func() []uint32 { return newSchedule(cs) })
	t.maglev = sync.OnceValue(func() []uint32 { return newTable(cs, t.tableSize) })
	return t
}

func (t *tier) find(id string) *member { return t.byID[id] }

// pick returns the member that the policy chooses among the allowed members, or nil.
func (t *tier) pick(p Policy, key string, q *query) *member {
	switch n := len(t.candidates); {
	case n == 0:
		return nil
	case n == 1:
		return t.scan(0, q)
	}
	switch {
	case p == RoundRobin:
		return t.inTurn(nil, q)
	case p == Weighted:
		return t.inTurn(t.schedule(), q)
	case p == Maglev && key != "":
		return t.byKey(key, q)
	}
	return t.leastRequest(q)
}

// scan returns the first allowed member starting at index i, or nil.
func (t *tier) scan(i int, q *query) *member {
	n := len(t.candidates)
	for k := range n {
		if m := t.candidates[(i+k)%n].member; q.allows(m) {
			return m
		}
	}
	return nil
}

// leastRequest compares two random replicas, and prefers the lower load relative to weight. It looks further only if the winner is busy.
// Always taking the least loaded of all would make every process choose the same replica.
func (t *tier) leastRequest(q *query) *member {
	m := t.leastOfTwo(q)
	if m != nil && q.allowed != nil {
		return t.leastOfAll(m, q)
	}
	if m == nil || m.wait("", q.now) == 0 {
		return m
	}
	first, _ := q.soonest(t, nil, "", 0)
	return first
}

// leastOfAll looks for a better replica than m, among replicas that send no load reports. If we have calls in flight to m, it may be full,
// so we take the replica with the lowest load relative to weight. The search starts at a random index, so that processes break ties
// differently.
func (t *tier) leastOfAll(m *member, q *query) *member {
	if m.own.Load() == 0 {
		return m
	}
	n := uint64(len(t.candidates))
	from := q.set.b.cfg.Rand() % n
	var best *candidate
	for k := range n {
		if c := &t.candidates[(from+k)%n]; (best == nil || q.less(c, best)) && q.allows(c.member) {
			best, m = c, c.member
		}
	}
	return m
}

func (t *tier) leastOfTwo(q *query) *member {
	n := uint64(len(t.candidates))
	r := q.set.b.cfg.Rand()
	i := (r >> 32) * n >> 32
	j := i + 1 + (r&0xffffffff)*(n-1)>>32
	a, b := t.from(i, n, nil, q), t.from(j, n, nil, q)
	if a == b { // skipping disallowed candidates led both random picks to the same candidate, so pick another b
		b = t.from(j, n, a, q)
	}
	switch {
	case a == nil:
		return nil
	case b == nil:
		return a.member
	}
	if q.less(b, a) {
		return b.member
	}
	return a.member
}

// from returns the first candidate that may be picked and is not "except", or nil. It searches all n candidates, starting at index i.
func (t *tier) from(i, n uint64, except *candidate, q *query) *candidate {
	for k := range n {
		if c := &t.candidates[(i+k)%n]; c != except && q.allows(c.member) {
			return c
		}
	}
	return nil
}

// less reports whether a is the better choice for one more chain. It compares (load+1)/weight.
func (q *query) less(a, b *candidate) bool {
	return (a.load(q.now)+1)*float64(b.weight) < (b.load(q.now)+1)*float64(a.weight)
}

// retries is how many pseudo-random draws are made to find a usable replica, before falling back to a linear scan. Scanning right
// away would send all the traffic of an unusable replica to the next one in the list.
const retries = 4

// inTurn returns the next allowed member according to schedule, or in plain round-robin order if schedule is nil.
func (t *tier) inTurn(schedule []uint32, q *query) *member {
	turn := q.set.turn.Add(1) - 1
	at := func(k uint64) int {
		if schedule == nil {
			return int(k % uint64(len(t.candidates)))
		}
		return int(schedule[k%uint64(len(schedule))])
	}
	for try := range retries {
		m := t.candidates[at(turn)].member
		if q.allows(m) {
			return m
		}
		turn = mix(turn + uint64(try))
	}
	return t.scan(at(turn), q)
}

// byKey looks up key in the Maglev table. If the member is not allowed, it rehashes and tries again.
func (t *tier) byKey(key string, q *query) *member {
	table, h := t.maglev(), hash(key)
	for range retries {
		m := t.candidates[table[h%uint64(len(table))]].member
		if q.allows(m) {
			return m
		}
		h = mix(h)
	}
	return t.scan(int(table[h%uint64(len(table))]), q)
}
