package workflow

import (
	"cmp"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// frameBytes is the estimated memory of one task's saved progress, including its error or pending call.
const frameBytes = 512

// Memory estimates the bytes that the run holds. It leaves out the first MiB of the Program, because many runs share one Program.
func (r *Run) Memory() int {
	const sharedProgram = 1 << 20
	if r.program == nil { // this Run only evaluates an event filter
		return r.entered
	}
	memory := max(r.valueMemory(), r.entered) + max(r.program.memory-sharedProgram, 0) + fileBytes*len(r.state.Files)
	r.state.Root.walk(func(f *frame) {
		if memory += frameBytes; f.effect != nil {
			memory += len(f.effect.Key) + len(f.effect.Event)
			if request := f.effect.Request; request != nil {
				memory += cap(request.Body) + len(request.URL.RawQuery)
			}
		}
	})
	memory += r.refusalMemory() + cap(r.tape.data)
	for _, l := range r.state.Mail {
		memory += frameBytes + len(l.Data)
	}
	return memory
}

// valueMemory estimates the memory of the run's values and any extra ones given, by adding them up. A run may not exceed MaxData, so a
// larger sum of sizes must have counted shared data repeatedly. In that case it uses the last exact measurement.
func (r *Run) valueMemory(others ...*value) int {
	size, memory := 0, 0
	if r.eachValue(func(v *value) { size, memory = size+v.size, memory+v.memory }, others...); size > MaxData {
		return r.ledger.counted.Memory
	}
	return memory
}

// A substring or sublist keeps its whole source alive: ("x" * 3e7)[:1] has a size of nine bytes but retains 30 MB. So data is
// copied when it may retain much more memory than it needs. Copying is cheap compared with having created the data that is freed.

// detach keeps a small result from pinning a large temporary value in memory, as a substring pins its string. It copies v's data if
// computing v allocated much more than v needs.
func (r *Run) detach(v *value) {
	const slack = 8 << 10
	made := r.meter.Made
	if made > 2*v.memory+slack {
		v.data, made = values.DeepCopy(v.data), v.memory
	}
	r.enter(made)
}

// enter adds to the run's memory estimate after an expression. Pass the bytes that the result may keep from being garbage collected.
func (r *Run) enter(bytes int) {
	r.entered, r.meter.Kept, r.meter.Made = r.entered+bytes, r.meter.Kept+bytes, 0
}

// tidy frees wasted memory: a small slice can keep a large string or list alive. It replaces the run's values, and any extra ones given, by
// deep copies. It does so only if the run may be retaining more than twice the memory that it needs, plus slack bytes.
func (r *Run) tidy(slack int, others ...*value) {
	wastes := func() bool { return r.entered > slack && r.entered > 2*r.valueMemory(others...)+slack }
	if !wastes() {
		return
	}
	r.meter.Needs(cmp.Or(r.valueMemory(others...), r.entered))
	// Above MaxData, valueMemory returns the last census, which misses newer data. So measure again before deciding to copy.
	if r.size(others...) > MaxData {
		if r.meter.Steps += r.takeCensus(false, others...); !wastes() {
			return
		}
	}
	reported := r.entered - r.meter.Kept
	r.meter.Steps += 2 * r.takeCensus(true, others...)
	r.entered = r.ledger.counted.Memory
	r.meter.Kept = max(r.entered-reported, 0)
}

// compactData returns a test for the data that tidy need not copy: decoded values, and large parts that it has copied before.
func (r *Run) compactData(others ...*value) func(values.Identity) bool {
	decoded, totals := map[values.Identity]bool{}, r.ledger.totals
	r.eachValue(func(v *value) {
		if id, matters := values.IdentityOf(v.data); matters && v.decoded {
			decoded[id] = true
		}
	}, others...)
	return func(id values.Identity) bool { return decoded[id] || totals.Get(id).compact }
}
