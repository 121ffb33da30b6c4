package workflow

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/validation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Program is a compiled definition. It does not change, and any number of runs may use it at once.
type Program struct {
	// Namespace and Name are document.namespace and document.name, in lower case.
	Namespace, Name string
	// Text is the definition as JSON, for Compile.
	Text   string
	Digest string
	// Schedule describes the times and events that start runs automatically.
	Schedule Schedule
	// Hosts lists the hosts that appear literally in the definition, each as host:port.
	Hosts []string
	// Secrets are the names in use.secrets.
	Secrets []string
	// Env holds the values of $env. It is nil if document.metadata has no "sidestep.dev/env" entry.
	Env map[string]any
	// Emits lists the emit tasks, which need a Broker. Targets lists the calls that name their destination instead of giving a URL.
	Emits, Targets []Place
	// Listens lists the listen tasks, which need a Broker, and Filters has their event filters. Flows lists the workflows that "run" tasks
	// start. They are in this workflow's namespace, and are called with their name as the Effect.Target.
	Listens, Flows []Place
	Filters        []*Filter
	// FlowVersions[i] is the version of the workflow Flows[i] that its "run" task asks for.
	FlowVersions []Place
	// Literals locates strings that seem to embed an expression but are used verbatim.
	Literals []Place
	// BadPatterns locates event filter values that look like regular expressions but do not compile. Each Name holds the reason.
	BadPatterns []Place
	// ErrorComparisons locates expressions that expect error types under serverlessworkflow.io. Sidestep's errors use another domain.
	ErrorComparisons []Place
	// CatchTraps locates catches that are probably mistakes. Each Name holds the reason and a fix. Only Parse and FromYAML set it.
	CatchTraps []Place
	// EnvTraps lists warnings about durations and URLs that a $env value makes invalid. Place.Name has the reason.
	EnvTraps []Place
	// Slips holds the remaining warnings about values that are valid but probably mistakes. Place.Name has the reason and a fix.
	Slips []Place
	// IfUnrepeatable holds warnings about catches that retry a call, keyed by the call's target. A warning applies only if its target must
	// not be called twice. That is configured outside the definition, so the caller must check it.
	IfUnrepeatable map[string]Place

	root       *task
	tasks      []*task // all tasks, in source order
	definition any
	labels     []label
	labelNames []string // includes the labels of tasks
	memory     int

	shortDuration      bool
	unrepeatableBranch bool
	waitsInBranches    bool
	secretParameter    bool
	keeps              bool // the definition passes some data by reference (KeepKey)
}

// taskBytes is the memory of a compiled task, without its expressions and schemas.
const taskBytes = 1 << 10

// Memory returns about how many bytes the Program takes.
func (p *Program) Memory() int { return p.memory }

// Description returns a copy of p without its compiled code, for callers that need the exported fields but start no runs.
func (p *Program) Description() *Program {
	d := *p
	d.root, d.tasks, d.definition, d.labels, d.Filters = nil, nil, nil, nil, nil
	for _, f := range p.Filters {
		d.Filters = append(d.Filters, &Filter{Text: f.Text, Attributes: f.Attributes})
	}
	return &d
}

// Place is the location of a field in a definition. Name is what the field refers to, or a warning about it.
type Place struct {
	Line        int
	Field, Name string
}

func (n node) place(name string) Place { return Place{Line: n.line, Field: n.field, Name: name} }

// compiler is the state of one compilation.
type compiler struct {
	meter.Loading
	schemas  validation.Compiler
	at       Place // most recently visited field
	program  *Program
	root     node
	lines    map[string]int
	problems Problems
	misspelt map[string]bool // required fields already reported as misspelt, which are not also reported as missing

	expressions   map[[2]string]*expression // keyed by source and by the variables in scope
	functions     map[string]*function
	variables     []string // variables declared by the enclosing loops and catches
	inCredentials bool     // set while compiling a field that may read $secrets
	tasks         int
	scheduleSize  int // total size of the regular expressions in schedule.on
	computed      int // number of expressions and function calls compiled so far
	unrepeatable  int // counts the tasks marked as not repeatable, and calls of functions with such a task
	waits         int // counts likewise the tasks that wait for events or links
}

// Parse compiles a file with one document in YAML or JSON. The error is of type Problems.
func Parse(text []byte) (*Program, error) {
	if err := CheckLength(text); err != nil {
		return nil, Problems{{Message: err.Error()}}
	}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, Problems{{Message: err.Error()}}
	}
	return FromYAML(&document, nil)
}

// FromYAML is like Parse for an already parsed document. env overrides the document's $env values.
func FromYAML(document *yaml.Node, env map[string]string) (*Program, error) {
	y := values.YAMLReader{Lines: map[string]int{"": document.Line}, Remaining: MaxDefinition}
	definition := y.Read(document, "", 0)
	if y.Problems = append(y.Problems, overrideEnv(definition, env, y.Lines)...); len(y.Problems) > 0 {
		return nil, y.Problems
	}
	return compile(definition, y.Lines)
}

// Compile rebuilds a Program from its Text.
func Compile(text string) (*Program, error) {
	definition, err := values.Decode([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("read definition: %w", err)
	}
	return compile(definition, nil)
}

func compile(definition any, lines map[string]int) (*Program, error) {
	p := &Program{Text: string(values.Encode(definition)), definition: definition}
	c := &compiler{program: p, lines: lines, misspelt: map[string]bool{}, functions: map[string]*function{}}
	c.root = node{c: c, data: definition, given: true, line: lines[""]}
	if len(p.Text) > MaxDefinition {
		c.root.problem("is larger than %d KiB", MaxDefinition>>10)
	} else if whole, err := newValue(definition, "it"); err != nil {
		c.root.problem("%v", err)
	} else {
		c.Spent.Bytes = len(p.Text) + whole.memory
		c.guarded(func() { c.workflow(c.root) })
	}
	if len(c.problems) == 0 {
		p.Digest = shortHash(p.Text)
		p.memory = c.Spent.Bytes + taskBytes*len(p.tasks)
		if lines != nil {
			p.findCatchTraps()
		}
		return p, nil
	}
	return nil, c.problems.Distinct()
}

func (c *compiler) workflow(n node) {
	if n.get("states").given {
		n.get("states").refuse("it is from version 0.8 of the language; write tasks under do")
		return
	}
	n.only("document", "input", "use", "do", "timeout", "output", "schedule", "evaluate")
	c.document(n.need("document"))
	c.use(n.get("use"))
	c.program.Schedule = c.schedule(n.get("schedule"))
	evaluate := n.get("evaluate").only("language", "mode")
	if language := evaluate.get("language"); language.text() != "jq" {
		language.refuse("write expressions in jq")
	}
	if mode := evaluate.get("mode"); mode.oneOf("strict", "loose") == "loose" {
		mode.refuse("use strict, and write ${ } around expressions")
	}
	c.program.labels = c.labels(n.get("document").get("metadata").get(LabelsKey))
	c.program.root = &task{
		input: c.transform(n.get("input"), "from"), output: c.transform(n.get("output"), "as"),
		timeout: c.timeout(n.get("timeout")), body: doTask{c.list(n.need("do"))},
		retries: c.retries(n.get("document").get("metadata").get(RetryKey)),
		keeps:   c.keep(n.get("document").get("metadata").get(KeepKey), n.get("schedule").get("read")),
	}
}

func (c *compiler) document(n node) {
	n.only("dsl", "namespace", "name", "version", "title", "summary", "tags", "metadata")
	if dsl := n.need("dsl"); dsl.given {
		if version, _ := values.ScalarText(dsl.data); !strings.HasPrefix(version+".", "1.0.") {
			dsl.problem("want version 1.0 of the language, such as '1.0.3'")
		}
	}
	c.program.Namespace, c.program.Name = strings.ToLower(n.need("namespace").text()), strings.ToLower(n.need("name").text())
	n.need("version")
	as[map[string]any](n.get("metadata"), "an object")
	c.declareEnv(n.get("metadata").get(EnvKey))
}

// use checks the entries of the "use" section, including entries that no task refers to.
func (c *compiler) use(n node) {
	n.only("authentications", "errors", "functions", "retries", "timeouts", "secrets", "extensions", "catalogs")
	c.declareSecrets(n.get("secrets"))
	n.get("extensions").refuse("write the tasks out, or call a function of use.functions")
	n.get("catalogs").refuse("copy the function into use.functions")
	for _, entry := range n.get("functions").members() {
		c.function(entry)
	}
	c.variables = []string{jq.AnyVariable} // accept any variable below, because the scope depends on the task that uses the entry
	for _, entry := range n.get("authentications").members() {
		c.login(entry)
	}
	for _, entry := range n.get("errors").members() {
		c.errorTemplate(entry)
	}
	for _, entry := range n.get("retries").members() {
		c.retry(entry)
	}
	for _, entry := range n.get("timeouts").members() {
		c.timeout(entry)
	}
	c.variables = nil
}

// CheckLength rejects a file that is too large to parse. Any definition that fits in MaxDefinition bytes as JSON passes.
func CheckLength(text []byte) error {
	if values.YAMLNodes(text) > MaxDefinition+MaxDefinition/4 {
		return fmt.Errorf("is larger than %d KiB", MaxDefinition>>10)
	}
	return nil
}

// guarded calls compile, and turns a panic of type abandoned into a Problem.
func (c *compiler) guarded(compile func()) {
	defer func() {
		switch end := recover().(type) {
		case nil:
		case meter.Abandoned:
			c.problems = append(c.problems, Problem{Line: c.at.Line, Field: c.at.Field, Message: end.Why})
		default:
			panic(end)
		}
	}()
	compile()
}
