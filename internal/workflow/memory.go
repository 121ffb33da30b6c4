package workflow

import (
	"bytes"
	"cmp"
	"strings"
)

// The size of data, which MaxData bounds, is close to that of its text. Its memory is not: {"":0} takes 400 bytes. These
// are Go's figures, from above.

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

// surveyJSON returns the nodes and the memory of the data that a text would become. It does not check the text.
func surveyJSON(text []byte) (e extent) {
	var open [maxDepth + 1]int // the members so far of each object around the position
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
		case ':': // the text before it was a name, and neither that nor the member is an item of a list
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

// MemoryOf returns about how many bytes an input, an answer or a saved run takes once it is read, beside its text.
func MemoryOf(text []byte) int {
	// Data that would take more is refused unread, and other texts become one string.
	const most = MaxData / nodeSize * 352
	return max(min(surveyJSON(text).memory, most+len(text)), 2*len(text))
}

// frameBytes is the memory of a frame, with an error or an effect.
const frameBytes = 512

// Memory returns about how many bytes the run holds. A large Program counts, a small one is shared by too many to matter.
func (r *Run) Memory() int {
	const sharedProgram = 1 << 20
	if r.program == nil { // it only evaluates a filter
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

// valueMemory is that of the run's values and some others. For a run that is within its limit only by sharing, it is as of
// the last census.
func (r *Run) valueMemory(others ...*value) int {
	size, memory := 0, 0
	if r.eachValue(func(v *value) { size, memory = size+v.size, memory+v.memory }, others...); size > MaxData {
		return r.ledger.counted.memory
	}
	return memory
}

// A part of a text or a list keeps all of it in memory: ("x" * 3e7)[:1] has a size of nine bytes, and holds 30 MB. So data is
// copied when it may hold much more than it takes. That costs less than it did to make or read what is freed.

// detach copies the result of expressions, unless it takes most of what they have allocated.
func (r *Run) detach(v *value) {
	const slack = 8 << 10
	made := r.meter.made
	if made > 2*v.memory+slack {
		v.data, made = (&census{copies: true}).add(v.data), v.memory
	}
	r.enter(made)
}

// enter counts memory that the results of expressions may hold.
func (r *Run) enter(bytes int) {
	r.entered, r.meter.kept, r.meter.made = r.entered+bytes, r.meter.kept+bytes, 0
}

// tidy copies the values of a run and some others, if much more than they take has entered it.
func (r *Run) tidy(slack int, others ...*value) {
	if r.entered <= slack {
		return
	}
	if memory := r.valueMemory(others...); r.entered > 2*memory+slack {
		r.meter.needs(cmp.Or(memory, r.entered))
		told := r.entered - r.meter.kept
		r.meter.steps += 2 * r.takeCensus(true, others...)
		r.entered = r.ledger.counted.memory
		r.meter.kept = max(r.entered-told, 0)
	}
}
