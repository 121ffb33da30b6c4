package workflow

import (
	"cmp"
	"math"
	"slices"
)

// A loop that changes one field of a megabyte must not measure that megabyte in each round. So a run remembers the totals of
// its large parts, and adds up what is new. Only when that sum nears a limit does it take a census.

// ledger is what a run knows about the size of its data.
type ledger struct {
	totals  map[identity]total
	tails   tails
	counted extent // by the last census
	added   int    // the size of what is new since then, of which much may be gone again
	made    int    // the same since the run's size was checked
}

// total is the size and the memory that data would have if it shared nothing, and how many levels it has below its own.
type total struct{ size, memory, depth int }

// hugeTotal is where totals stop: [., .] doubles one for nothing.
const hugeTotal = math.MaxInt >> 23

func (t *total) add(part total) {
	*t = total{min(t.size+part.size, hugeTotal), min(t.memory+part.memory, hugeTotal), max(t.depth, part.depth+1)}
}

// weighing finds the totals of data.
type weighing struct {
	*ledger
	fresh    extent // of the parts that the ledger did not know
	looks    int    // at parts
	compared int    // items and members that are as they were
	most     int    // of these two together
}

// largePart is how many looks a part must take for its total to be remembered.
const largePart = 32

func (w *weighing) hasFailed() bool { return w.fresh.unfit || w.looks+w.compared > w.most }

// weigh returns the total of data, and how many looks that takes next time. before is what data may be a changed copy of.
func (w *weighing) weigh(data, before any, depth int) (t total, looks int) {
	w.looks++
	id, matters := identityOf(data)
	if matters && len(w.totals) > 0 {
		t = w.totals[id]
	}
	w.fresh.nodes++
	if w.fresh.unfit = w.fresh.unfit || depth+t.depth > maxDepth; t.size > 0 || w.hasFailed() {
		return t, 1
	}
	if t, looks = w.weighChanges(data, before, depth), largePart; t.size == 0 {
		t, looks = w.weighParts(data, before, depth)
	}
	if looks < largePart || w.hasFailed() {
		return t, looks
	}
	if w.totals == nil {
		w.totals = map[identity]total{}
	}
	const entryBytes = 96
	w.totals[id], w.fresh.memory = t, w.fresh.memory+entryBytes
	return t, 1
}

func (w *weighing) weighParts(data, before any, depth int) (t total, looks int) {
	var own extent
	own.addOwn(data)
	looks = 1 + own.bytes/largePart // a long text is remembered too, so that it is new only once
	for _, item := range items(data) {
		part, n := w.weigh(item, nil, depth+1)
		if t.add(part); w.hasFailed() {
			break
		}
		looks += n
	}
	for key, member := range object(data) {
		own.addKey(key)
		part, n := w.weigh(member, object(before)[key], depth+1)
		if t.add(part); w.hasFailed() {
			break
		}
		looks += n
	}
	w.fresh.bytes, w.fresh.memory, w.fresh.unfit = w.fresh.bytes+own.bytes, w.fresh.memory+own.memory, w.fresh.unfit || own.unfit
	return total{t.size + nodeSize + own.bytes, t.memory + own.memory, t.depth}, looks
}

// weighChanges returns the total of a long list or object that has a few parts changed, or more parts; else the zero total.
func (w *weighing) weighChanges(data, before any, depth int) total {
	const mostChanges = 8
	list, oldList, members, oldMembers := items(data), items(before), object(data), object(before)
	length := len(oldList) + len(oldMembers)
	if length < largePart || len(list) < len(oldList) || len(members) < len(oldMembers) {
		return total{}
	}
	id, _ := identityOf(before)
	t := w.totals[id]
	if t.size == 0 || t.memory >= hugeTotal || t.size >= hugeTotal || depth+t.depth > maxDepth {
		return total{}
	}
	var changed [][2]any
	var own, oldOwn extent
	more := slices.Clip(list[len(oldList):])
	if list != nil && &list[0] != &oldList[0] {
		for i := 0; i < length && len(changed) <= mostChanges; i++ {
			if !identical(list[i], oldList[i]) {
				changed = append(changed, [2]any{list[i], oldList[i]})
			}
		}
	}
	for key, member := range members {
		if old, has := oldMembers[key]; !has {
			own.addKey(key)
			more = append(more, member)
		} else if len(changed) <= mostChanges && !identical(member, old) {
			changed = append(changed, [2]any{member, old})
		}
	}
	if len(changed) > mostChanges || len(list)+len(members) != length+len(more) {
		return total{}
	}
	own.addOwn(data)
	oldOwn.addOwn(before)
	t.size, t.memory = t.size+own.bytes, t.memory+own.memory-oldOwn.memory
	// The copy nearly always takes the place of the original. So its places count for a byte each until the next census.
	w.compared, w.fresh.bytes = w.compared+length, w.fresh.bytes+own.bytes+length
	for _, pair := range changed {
		old, _ := w.weigh(pair[1], nil, depth+1)
		t.size, t.memory = t.size-old.size, t.memory-old.memory
	}
	for _, pair := range changed {
		part, _ := w.weigh(pair[0], pair[1], depth+1)
		t.add(part)
	}
	for i := 0; i < len(more) && !w.hasFailed(); i++ {
		part, _ := w.weigh(more[i], nil, depth+1)
		t.add(part)
	}
	return t
}

// hold returns data as a value that stays in the run, where shared parts count once. It may be far too large to be written
// out: see checkWhole. before is what it may be a changed copy of, and what names it in an error.
//
// It may replace the data of any value with a copy.
func (at *activation) hold(data, before any, what string) (*value, error) {
	if err := at.checkGrowth(); err != nil {
		return nil, err
	}
	w := weighing{ledger: &at.ledger, most: MaxData}
	t, _ := w.weigh(data, before, 0)
	switch {
	case w.fresh.unfit:
		return nil, unfitError(what)
	case w.hasFailed():
		return nil, TooLarge(what)
	case w.fresh.size() > MaxData: // small parts are not remembered, and may be shared all the same
		var c census
		if c.add(data); c.size() > MaxData {
			return nil, TooLarge(what)
		}
		w.fresh, w.looks = c.extent, w.looks+c.nodes
	}
	v := &value{data: data, size: t.size, memory: t.memory}
	at.count(v, w.fresh.size())
	at.enter(max(at.meter.made, w.fresh.memory))
	at.tidy(lightBytes/2, v, at.rawOutput, at.output)
	return v, at.meter.spend(w.looks/2+w.compared/32, 0)
}

// keep returns data as a value that may be written out, so each of its parts counts as often as it occurs.
func (r *Run) keep(data any, what string) (*value, error) {
	v, err := newValue(data, what)
	if err != nil {
		return nil, err
	}
	r.meter.needs(writingCopies * v.memory) // it may be copied, or sent
	r.ledger.made += v.size
	return v, cmp.Or(r.checkGrowth(), r.meter.spend(v.size/(2*nodeSize), 0))
}

// checkWhole returns an error unless the value is within a size when it is written out.
func (v *value) checkWhole(most int, what string) error {
	if v.size > most {
		return LimitError("%s is larger than %d MiB when its repeated parts are written out", what, most>>20)
	}
	return nil
}

// count adds a value of which so much is new, unless it has been counted.
func (r *Run) count(v *value, size int) {
	if !v.counted {
		v.counted, r.ledger.added, r.ledger.made = true, r.ledger.added+size, r.ledger.made+size
	}
}

// checkGrowth checks the run's size whenever that may have doubled.
func (r *Run) checkGrowth() error {
	if r.ledger.made > MaxData {
		return r.checkSize()
	}
	return nil
}

func (r *Run) checkSize() error {
	const slack = MaxData / 16 // a run at the very limit does not take a census in each round
	size, l := 0, &r.ledger
	r.eachValue(func(v *value) {
		r.count(v, v.size)
		size += v.size
	})
	if l.made = 0; size <= MaxData || l.counted.size() <= MaxData && l.added <= max(MaxData-l.counted.size(), slack) {
		return nil
	}
	if steps := r.takeCensus(false); l.counted.size() <= MaxData {
		return r.meter.spend(steps, 0)
	}
	return TooLarge("the data of the run")
}

// takeCensus begins the ledger anew with the run's values and some others, which may be nil. It returns its steps.
func (r *Run) takeCensus(copies bool, others ...*value) (steps int) {
	r.ledger = ledger{}
	c, w := census{copies: copies}, weighing{ledger: &r.ledger, most: math.MaxInt}
	arguments := map[*value]bool{}
	r.state.Root.walk(func(f *frame) { arguments[f.Arguments] = true })
	r.eachValue(func(v *value) {
		before := c.size()
		v.data, v.counted, w.fresh.unfit = c.add(v.data), true, false
		t, _ := w.weigh(v.data, nil, -1)                       // the outputs of a loop are a level deeper, and are checked at its end
		if v.size, v.memory = t.size, t.memory; arguments[v] { // each call has its own copy as text
			c.bytes += v.size - (c.size() - before)
		}
	}, others...)
	r.ledger.counted = c.extent
	return c.nodes + w.looks/2
}
