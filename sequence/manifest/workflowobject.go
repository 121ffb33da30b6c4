package manifest

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// workflowObjectKind is the kind that has a workflow file as text. Its name and namespace count, not the file's: so
// tools such as kustomize can change them.
const workflowObjectKind = "SidestepWorkflow"

func (d *document) decodeWorkflowObject(root value) {
	d.kind = WorkflowKind // a file of the same name is the same workflow
	d.decodeMeta(root, labelName())
	var definition, env value
	d.decodeSpec(root, fields{"definition": func(v value) { definition = v }, "env": func(v value) { env = v }}, "definition")
	if d.objectEnv = env.stringMap(); !definition.null() {
		d.decodeDefinition(definition)
	}
	if d.workflow == nil {
		return
	}
	env.eachFieldQuietly(func(name string, v value) {
		if _, declared := d.workflow.Env[name]; !declared {
			v.problem("%s", undeclaredEnv(name, d.workflow.Env))
		}
	})
}

// decodeDefinition reads a workflow file within a string.
func (d *document) decodeDefinition(text value) {
	if isString(text.node) {
		if err := workflow.CheckLength([]byte(text.node.Value)); err != nil {
			text.problem("%v", err)
			return
		}
		plain := *text.node
		plain.Value = string(jsonAsYAML([]byte(plain.Value)))
		text.node = &plain
	}
	known, found := len(d.load.problems), false
	text.embedded(func(root value) {
		if found = root.node.Kind == yaml.MappingNode && !root.has("kind"); found {
			root.path = ""
			d.decodeWorkflow(root)
		}
	})
	if !found && len(d.load.problems) == known {
		text.problem("want the text of a workflow file, which has document and do")
	}
}

// Workflow has the needs of a SidestepWorkflow's definition on a cluster. Its references are not resolved.
type Workflow struct {
	// Definition, Hosts and Listens are flow.Workflow's.
	Definition string
	Hosts      []string
	Listens    []flow.Listen
	// Channel is the spec of its channel.
	Channel sequence.ChannelSpec
	// Broker is the name of a Broker in its namespace, or "".
	Broker string
	// Targets include the workflows that "run" names.
	Targets map[string]*sequence.Destination
	Reply   *sequence.Destination
	// Triggers bring it events of the Broker.
	Triggers []WorkflowTrigger
	// Notices are the parts that are most likely mistakes.
	Notices Problems

	brokerAt Problem
	places   map[*sequence.Destination]Problem
}

// WorkflowTrigger is a Trigger that a workflow stands for.
type WorkflowTrigger struct {
	Name string
	// Filters are alternatives: an event must have all attributes of one filter. Without any, all events match.
	Filters []map[string]string
}

// ParseWorkflow reads spec.definition of a SidestepWorkflow, as Load does. The error, unless nil, is of type Problems.
func ParseWorkflow(namespace, name, definition string) (*Workflow, error) {
	return Loader{}.ParseWorkflow(namespace, name, definition)
}

// ParseWorkflow is the function ParseWorkflow, with Env as the object's spec.env.
func (o Loader) ParseWorkflow(namespace, name, definition string) (*Workflow, error) {
	l := newLoading()
	l.env = o.Env
	l.set.captured, l.places = true, make(map[*sequence.Destination]Problem) // the cluster has the objects that it names
	d := &document{load: l, file: "spec.definition", kind: WorkflowKind, meta: metadata{namespace: namespace, name: name}}
	d.decodeDefinition(value{doc: d, line: 1, node: &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: definition}})
	set, err := l.finish()
	if err == nil {
		err = set.CheckEnv("spec.env", o.Env)
	}
	if err != nil {
		return nil, err
	}
	w := set.workflows[0]
	out := &Workflow{
		Definition: w.Text, Hosts: slices.Concat(w.Hosts, w.hosts), Channel: w.spec, Targets: w.targets, Reply: w.reply,
		Listens: w.listens(), Triggers: w.triggers, Notices: w.notices, brokerAt: w.brokerAt.place(), places: l.places,
	}
	if w.broker != nil {
		out.Broker = w.broker.name
	}
	for _, inner := range slices.Backward(w.Flows) { // a problem is told where a name stands first
		to := &sequence.Destination{Ref: &sequence.Ref{APIVersion: sequence.SidestepVersion, Kind: workflowObjectKind, Namespace: namespace, Name: inner.Name}}
		out.Targets[inner.Name], out.places[to] = to, Problem{File: d.file, Line: inner.Line, Field: inner.Field}
	}
	return out, nil
}

// ProblemAt returns an error with the place where one of the workflow's destinations is written, or for nil its Broker.
func (w *Workflow) ProblemAt(d *sequence.Destination, why error) *Problem {
	p := w.brokerAt
	if d != nil {
		p = w.places[d]
	}
	p.Message, p.cause = why.Error(), why
	return &p
}

// place returns where v stands; nowhere for the zero value.
func (v value) place() Problem {
	if v.doc == nil {
		return Problem{}
	}
	return Problem{File: v.doc.file, Line: v.line, Field: v.path}
}
