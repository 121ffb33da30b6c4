package workflow

import (
	"cmp"
	"math"
	"slices"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Measuring a run's data after every change would be too slow, as when a loop changes one field of a large value. So a run caches the
// sizes of large parts and adds up only what is new. It measures everything (a "census") only when that sum nears a limit.

// ledger tracks the size of a run's data.
type ledger struct {
	totals  values.WeakMap[total] // weak, or a loop would keep the data of all its rounds until the next census
	tails   jq.Tails
	counted values.Extent // result of the last census (a full measurement of the data)
	added   int           // size of the data created since the last census; much of it may be garbage by now
	made    int           // size of the data created since the last checkSize
}

// total is a value's size, memory and nesting depth. Data that the value refers to several times is counted each time.
type total struct {
	size, memory, depth int
	compact             bool // see values.Census.IsCompact
}

// hugeTotal caps sizes to prevent integer overflow. That is easy to reach, because each [., .] in jq doubles the size at almost no cost.
const hugeTotal = math.MaxInt >> 23

func (t *total) add(part total) {
	t.size, t.memory, t.depth = min(t.size+part.size, hugeTotal), min(t.memory+part.memory, hugeTotal), max(t.depth, part.depth+1)
}

// weighing is the state of measuring one value's size, memory and depth. It reuses the sizes cached in the ledger.
type weighing struct {
	*ledger
	fresh    values.Extent // combined size of the parts that were not cached
	visits   int           // number of nodes visited
	compared int           // number of items and members compared with their previous version
	maxWork  int           // maximum for visits + compared
	// census is set if the data has just been counted. It knows which parts are compact.
	census *values.Census
}

// largePart is how many nodes we must visit to measure a list or object before its size is worth caching.
const largePart = 32

func (w *weighing) hasFailed() bool { return w.fresh.Unfit || w.visits+w.compared > w.maxWork }

// weigh measures data, and caches the size if data is large. It also returns how many nodes a second measurement would visit, which is 1
// for cached data. The optional argument "before" is an earlier version of data, whose cached sizes can be reused.
func (w *weighing) weigh(data, before any, depth int) (t total, visits int) {
	w.visits++
	id, matters := values.IdentityOf(data)
	if matters {
		t = w.totals.Get(id)
	}
	w.fresh.Nodes++
	if w.fresh.Unfit = w.fresh.Unfit || depth+t.depth > values.MaxDepth; t.size > 0 || w.hasFailed() {
		return t, 1
	}
	if t, visits = w.weighChanges(data, before, depth), largePart; t.size == 0 {
		t, visits = w.weighParts(data, before, depth)
	}
	if visits < largePart || w.hasFailed() {
		return t, visits
	}
	const entryBytes = 144
	t.compact = w.census != nil && (w.census.Copies || w.census.IsCompact(id))
	w.totals.Put(id, t)
	w.fresh.Memory += entryBytes
	return t, 1
}

func (w *weighing) weighParts(data, before any, depth int) (t total, visits int) {
	var own values.Extent
	own.AddOwn(data)
	visits = 1 + own.Bytes/largePart // count a long string as if it took many visits, so that its size gets cached too
	for _, item := range values.Items(data) {
		part, n := w.weigh(item, nil, depth+1)
		if t.add(part); w.hasFailed() {
			break
		}
		visits += n
	}
	for key, member := range values.Object(data) {
		own.AddKey(key)
		part, n := w.weigh(member, values.Object(before)[key], depth+1)
		if t.add(part); w.hasFailed() {
			break
		}
		visits += n
	}
	w.fresh.Bytes, w.fresh.Memory, w.fresh.Unfit = w.fresh.Bytes+own.Bytes, w.fresh.Memory+own.Memory, w.fresh.Unfit || own.Unfit
	return total{size: t.size + values.NodeSize + own.Bytes, memory: t.memory + own.Memory, depth: t.depth}, visits
}

// weighChanges is a fast way to measure a modified list or object: it takes the cached size of the earlier version and adds the
// differences. It returns the zero total if that is not possible, for example if items were removed or many have changed.
func (w *weighing) weighChanges(data, before any, depth int) total {
	const maxChanges = 8
	list, oldList, members, oldMembers := values.Items(data), values.Items(before), values.Object(data), values.Object(before)
	length := len(oldList) + len(oldMembers)
	if length < largePart || len(list) < len(oldList) || len(members) < len(oldMembers) {
		return total{}
	}
	id, _ := values.IdentityOf(before)
	t := w.totals.Get(id)
	if t.size == 0 || t.memory >= hugeTotal || t.size >= hugeTotal || depth+t.depth > values.MaxDepth {
		return total{}
	}
	var changed [][2]any
	var own, oldOwn values.Extent
	more := slices.Clip(list[len(oldList):])
	if list != nil && &list[0] != &oldList[0] {
		for i := 0; i < length && len(changed) <= maxChanges; i++ {
			if !values.Identical(list[i], oldList[i]) {
				changed = append(changed, [2]any{list[i], oldList[i]})
			}
		}
	}
	for key, member := range members {
		if old, has := oldMembers[key]; !has {
			own.AddKey(key)
			more = append(more, member)
		} else if len(changed) <= maxChanges && !values.Identical(member, old) {
			changed = append(changed, [2]any{member, old})
		}
	}
	if len(changed) > maxChanges || len(list)+len(members) != length+len(more) {
		return total{}
	}
	own.AddOwn(data)
	oldOwn.AddOwn(before)
	t.size, t.memory = t.size+own.Bytes, t.memory+own.Memory-oldOwn.Memory
	// Estimate how much the run has grown. The new list or object nearly always replaces the old one, so count only one byte for each item
	// that was already there.
	w.compared, w.fresh.Bytes = w.compared+length, w.fresh.Bytes+own.Bytes+length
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

// hold checks data against the size limits, and wraps it in a value that the run can store. Data that is referenced several times counts
// once, so the value may still be too large as JSON; see checkWhole. To free memory, hold may replace the data of any of the run's values
// by a copy.
//
// The optional argument "before" is an earlier version of data, which speeds up measuring. "what" names the data in errors.
func (at *activation) hold(data, before any, what string) (*value, error) {
	if err := at.checkGrowth(); err != nil {
		return nil, err
	}
	w := weighing{ledger: &at.ledger, maxWork: MaxData}
	t, _ := w.weigh(data, before, 0)
	switch {
	case w.fresh.Unfit:
		return nil, values.UnfitError(what)
	case w.hasFailed():
		return nil, TooLarge(what)
	case w.fresh.Size() > MaxData: // measure exactly before rejecting: the estimate may count shared parts repeatedly
		var c values.Census
		if c.Add(data); c.Size() > MaxData {
			return nil, TooLarge(what)
		}
		w.fresh, w.visits = c.Extent, w.visits+c.Nodes
	}
	v := &value{data: data, size: t.size, memory: t.memory}
	at.count(v, w.fresh.Size())
	at.enter(max(at.meter.Made, w.fresh.Memory))
	at.tidy(meter.LightBytes/2, v, at.rawOutput, at.output)
	return v, at.meter.Spend(w.visits/2+w.compared/32, 0)
}

// keep wraps data in a value, and fails if the data is too large to encode as JSON. Unlike activation.hold, it counts data that is
// referenced twice as two copies, because the JSON would contain it twice.
func (r *Run) keep(data any, what string) (*value, error) {
	v, err := newValue(data, what)
	if err != nil {
		return nil, err
	}
	r.meter.Needs(meter.WritingCopies * v.memory) // reserve memory for encoding the value, since it may be copied or sent
	r.ledger.made += v.size
	return v, cmp.Or(r.checkGrowth(), r.meter.Spend(v.size/(2*values.NodeSize), 0))
}

// checkWhole returns an error if v would exceed maxBytes when serialized.
func (v *value) checkWhole(maxBytes int, what string) error {
	if v.size <= maxBytes {
		return nil
	}
	var c values.Census
	if c.Add(v.data); c.Size() > maxBytes {
		return LimitError("%s is larger than %d MiB", what, maxBytes>>20)
	}
	return LimitError("%s is larger than %d MiB when its repeated parts are written out", what, maxBytes>>20)
}

// count adds v's size in bytes to the run's running totals. Each value is counted only once.
func (r *Run) count(v *value, size int) {
	if !v.counted {
		v.counted, r.ledger.added, r.ledger.made = true, r.ledger.added+size, r.ledger.made+size
	}
}

// checkGrowth checks the run's size, but only if more than MaxData bytes have been created since the last check, or if the last census
// found more than that.
func (r *Run) checkGrowth() error {
	if r.ledger.made > MaxData || r.ledger.counted.Size() > MaxData {
		return r.checkSize()
	}
	return nil
}

func (r *Run) checkSize() error {
	const slack = MaxData / 16 // tolerated growth, so that a run near the limit is not fully measured in every iteration
	size, l := 0, &r.ledger
	r.eachValue(func(v *value) {
		r.count(v, v.size)
		size += v.size
	})
	if l.made = 0; size <= MaxData || l.counted.Size() <= MaxData && l.added <= max(MaxData-l.counted.Size(), slack) {
		return nil
	}
	if steps := r.takeCensus(false); l.counted.Size() <= MaxData {
		return r.meter.Spend(steps, 0)
	}
	return r.tooLarge()
}

// takeCensus discards the cached sizes, and measures all the run's values and any extra ones given. If copies is set, it also replaces
// their data by deep copies, apart from what is compact already. It returns the CPU cost, in jq steps.
func (r *Run) takeCensus(copies bool, others ...*value) (steps int) {
	c := values.Census{Copies: copies, IsCompact: r.compactData(others...)}
	r.ledger = ledger{made: r.ledger.made} // tidy takes a census too, and must not put off the next checkSize
	w := weighing{ledger: &r.ledger, maxWork: math.MaxInt, census: &c}
	arguments := map[*value]bool{}
	r.state.Root.walk(func(f *frame) { arguments[f.Arguments] = true })
	r.eachValue(func(v *value) {
		before := c.Size()
		v.data, v.counted, w.fresh.Unfit = c.Add(v.data), true, false
		// Start at depth -1 to allow one extra level of nesting, for the list that collects a loop's outputs. Its depth is checked later.
		t, _ := w.weigh(v.data, nil, -1)
		if v.size, v.memory = t.size, t.memory; arguments[v] { // count call arguments in full, as each call serializes its own copy
			c.Bytes += v.size - (c.Size() - before)
		}
		v.censusSize = c.Size() - before
	}, others...)
	r.ledger.counted = c.Extent
	return c.Nodes + w.visits/2
}
