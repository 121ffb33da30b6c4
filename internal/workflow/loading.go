package workflow

import "fmt"

// These limits bound the work of compiling a definition. Even a short one can be expensive: a reusable part is compiled at every reference,
// and ten bytes of jq or regexp can expand to thousands. We use no timeout, so all processes accept the same definitions.
const (
	// maxProgram bounds the memory of a compiled definition, in bytes.
	maxProgram  = 48 << 20
	loadSteps   = 20_000_000
	maxProblems = 100
)

// loading counts the work of one compilation, and the memory that its result keeps.
type loading struct {
	spent    cost
	patterns map[string]*compiledPattern // regular expressions of schemas, keyed by source
}

// abandoned is the panic value that aborts a compilation, even from inside a library. compiler.guarded recovers it.
type abandoned struct{ why string }

// spend adds c to the cost of the compilation. Call it before doing the work. If the total exceeds a limit, spend aborts the compilation
// with a panic, which compiler.guarded recovers.
func (l *loading) spend(c cost) {
	switch l.spent = l.spent.plus(c); {
	case l.spent.bytes > maxProgram:
		panic(abandoned{fmt.Sprintf("by here the workflow needs more than %d MiB of memory: "+
			"use fewer or smaller expressions, schemas and regular expressions, or split it", maxProgram>>20)})
	case l.spent.steps > loadSteps:
		panic(abandoned{fmt.Sprintf("by here the workflow needs more than %d steps to be read: "+
			"use fewer or smaller expressions, schemas and regular expressions, or split it", loadSteps)})
	}
}

// guarded calls compile, and turns a panic of type abandoned into a Problem.
func (c *compiler) guarded(compile func()) {
	defer func() {
		switch end := recover().(type) {
		case nil:
		case abandoned:
			c.problems = append(c.problems, Problem{Line: c.at.Line, Field: c.at.Field, Message: end.why})
		default:
			panic(end)
		}
	}()
	compile()
}
