package workflow

import (
	"bytes"
	"cmp"
	"strings"
)

// The "size" of data, which MaxData limits, is close to its length as JSON. Its memory can be far larger: {"":0} takes 400 bytes.
// The functions below are upper estimates of the memory that Go allocates.

func keyBytes(length int) int  { return length + length/4 + 8 }
func textBytes(length int) int { return 16 + keyBytes(length) }
func listBytes(items int) int  { return 24 + itemBytes*items }

func objectBytes(members int) int {
	const empty, small = 48, 288
	switch {
	case members == 0:
		return empty
	case members <= 8:
		return empty + small
	}
	return empty + memberBytes*members
}

// surveyJSON estimates the node count and memory that text would have once decoded. It does not validate the JSON.
func surveyJSON(text []byte) (e extent) {
	var open [maxDepth + 1]int // member count so far of each enclosing object
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; c {
		case ' ', '\t', '\r', '\n', ']', ',':
		case '[':
			e.nodes, e.memory = e.nodes+1, e.memory+listBytes(2)
		case '{':
			e.nodes, e.memory = e.nodes+1, e.memory+objectBytes(0)+2*itemBytes
			depth++
			open[min(depth, maxDepth)] = 0
		case '}':
			depth = max(depth-1, 0)
		case ':': // the previous string was a key, so count the key and its value as one member, not as two list items
			members := &open[min(depth, maxDepth)]
			*members++
			e.nodes, e.memory = e.nodes-1, e.memory+objectBytes(*members)-objectBytes(*members-1)-16-4*itemBytes
		default:
			length := tokenLength(text[i:])
			e.nodes, e.memory, i = e.nodes+1, e.memory+textBytes(length)+2*itemBytes, i+length-1
		}
	}
	return e
}

// tokenLength returns the length of the string, number or word at the beginning of a text.
func tokenLength(text []byte) (length int) {
	if text[0] != '"' {
		for length = 1; length < len(text) && strings.IndexByte(",]}[{:\" \t\r\n", text[length]) < 0; {
			length++
		}
		return length
	}
	for length = 1; ; {
		quote := bytes.IndexByte(text[length:], '"')
		if quote < 0 {
			return len(text)
		}
		inner := text[length : length+quote]
		if length += quote + 1; (len(inner)-len(bytes.TrimRight(inner, `\`)))%2 == 0 {
			return length
		}
	}
}

// MemoryOf estimates the bytes that an input, a response or a saved run uses once decoded. The encoded text is not counted.
func MemoryOf(text []byte) int {
	// JSON with too many values is rejected before decoding, so the decoded values never need more memory than this.
	const maxMemory = MaxData / nodeSize * 352
	return max(min(surveyJSON(text).memory, maxMemory+len(text)), 2*len(text))
}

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
		return r.ledger.counted.memory
	}
	return memory
}

// A substring or sublist keeps its whole source alive: ("x" * 3e7)[:1] has a size of nine bytes but retains 30 MB. So data is
// copied when it may retain much more memory than it needs. Copying is cheap compared with having created the data that is freed.

// detach keeps a small result from pinning a large temporary value in memory, as a substring pins its string. It copies v's data if
// computing v allocated much more than v needs.
func (r *Run) detach(v *value) {
	const slack = 8 << 10
	made := r.meter.made
	if made > 2*v.memory+slack {
		v.data, made = (&census{copies: true}).add(v.data), v.memory
	}
	r.enter(made)
}

// enter adds to the run's memory estimate after an expression. Pass the bytes that the result may keep from being garbage collected.
func (r *Run) enter(bytes int) {
	r.entered, r.meter.kept, r.meter.made = r.entered+bytes, r.meter.kept+bytes, 0
}

// tidy frees wasted memory: a small slice can keep a large string or list alive. It replaces the run's values, and any extra ones given, by
// deep copies. It does so only if the run may be retaining more than twice the memory that it needs, plus slack bytes.
func (r *Run) tidy(slack int, others ...*value) {
	if r.entered <= slack {
		return
	}
	if memory := r.valueMemory(others...); r.entered > 2*memory+slack {
		r.meter.needs(cmp.Or(memory, r.entered))
		reported := r.entered - r.meter.kept
		r.meter.steps += 2 * r.takeCensus(true, others...)
		r.entered = r.ledger.counted.memory
		r.meter.kept = max(r.entered-reported, 0)
	}
}
