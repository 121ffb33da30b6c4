package meter

import "fmt"

// These limits bound the work of compiling a definition. Even a short one can be expensive: a reusable part is compiled at every reference,
// and ten bytes of jq or regexp can expand to thousands. We use no timeout, so all processes accept the same definitions.
const (
	// MaxProgram bounds the memory of a compiled definition, in bytes.
	MaxProgram = 48 << 20
	loadSteps  = 20_000_000
)

// Loading counts the work of one compilation, and the memory that its result keeps.
type Loading struct {
	Spent Cost
}

// Abandoned is the panic value that aborts a compilation, even from inside a library. The caller of the compilation recovers it.
type Abandoned struct{ Why string }

// Spend adds c to the cost of the compilation. Call it before doing the work. If the total exceeds a limit, spend aborts the compilation
// with a panic of type Abandoned.
func (l *Loading) Spend(c Cost) {
	switch l.Spent = l.Spent.Plus(c); {
	case l.Spent.Bytes > MaxProgram:
		panic(Abandoned{fmt.Sprintf("by here the workflow needs more than %d MiB of memory: "+
			"use fewer or smaller expressions, schemas and regular expressions, or split it", MaxProgram>>20)})
	case l.Spent.Steps > loadSteps:
		panic(Abandoned{fmt.Sprintf("by here the workflow needs more than %d steps to be read: "+
			"use fewer or smaller expressions, schemas and regular expressions, or split it", loadSteps)})
	}
}
