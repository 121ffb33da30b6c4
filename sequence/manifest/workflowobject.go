package manifest

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// workflowObjectKind is the kind of object that embeds a workflow file as a string. The object's name and namespace override the
// file's, so that tools such as kustomize can change them.
const workflowObjectKind = "SidestepWorkflow"

func (d *document) decodeWorkflowObject(root value) {
	// Use the same kind as plain workflow files, so that a plain workflow of the same name is reported as a duplicate.
	d.kind = WorkflowKind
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

// Workflow is the parsed definition of a SidestepWorkflow, with the channel and Triggers to create for it. Its refs are not resolved.
type Workflow struct {
	// Definition, Hosts and Listens are as in flow.Workflow.
	Definition string
	Hosts      []string
	Listens    []flow.Listen
	// Channel is the spec of the workflow's channel.
	Channel sequence.ChannelSpec
	// Broker is the name of a Broker in the workflow's namespace, or "".
	Broker string
	// Targets has the destinations that the workflow calls, by name, including the workflows of its "run" tasks.
	Targets map[string]*sequence.Destination
	Reply   *sequence.Destination
	// Triggers deliver events from the Broker to the workflow.
	Triggers []WorkflowTrigger
	// Notices lists the parts of the definition that are probably mistakes.
	Notices Problems

	file     *workflowFile
	brokerAt Problem
	places   map[*sequence.Destination]Problem
}

// WorkflowTrigger is a Trigger that is generated for a workflow.
type WorkflowTrigger struct {
	Name string
	// Filters selects events by attribute. An event passes if it matches every entry of at least one map, or if the list is empty.
	Filters []map[string]string
}

// ParseWorkflow reads spec.definition of a SidestepWorkflow, as Load does. The error, unless nil, is of type Problems.
func ParseWorkflow(namespace, name, definition string) (*Workflow, error) {
	return Loader{}.ParseWorkflow(namespace, name, definition)
}

// ParseWorkflow is like the package-level ParseWorkflow, with o.Env as the object's spec.env.
func (o Loader) ParseWorkflow(namespace, name, definition string) (*Workflow, error) {
	l := newLoading()
	l.env = o.Env
	// The objects that the workflow refers to are on the cluster, not in files. Set captured, so that they are not reported as missing.
	l.set.captured, l.places = true, make(map[*sequence.Destination]Problem)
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
		Listens: w.listens(), Triggers: w.triggers, Notices: w.notices, brokerAt: w.brokerAt.place(), places: l.places, file: w,
	}
	if w.broker != nil {
		out.Broker = w.broker.name
	}
	for _, inner := range slices.Backward(w.Flows) { // backward, so that problems point to the first use of a name
		to := &sequence.Destination{Ref: &sequence.Ref{APIVersion: sequence.SidestepVersion, Kind: workflowObjectKind, Namespace: namespace, Name: inner.Name}}
		out.Targets[inner.Name], out.places[to] = to, Problem{File: d.file, Line: inner.Line, Field: inner.Field}
	}
	return out, nil
}

// OtherVersions returns a notice for each "run" task that asks for a different version of a workflow than the one deployed. deployed() must
// return the named workflow's Definition, or "" if there is no such workflow.
func (w *Workflow) OtherVersions(deployed func(name string) string) (all Problems) {
	for _, p := range w.file.OtherVersions(deployed) {
		all = append(all, &Problem{File: "spec.definition", Line: p.Line, Field: p.Field, Message: p.Name})
	}
	return all
}

// ProblemAt turns an error into a Problem that points at the destination d in the workflow's definition. If d is nil, the Problem points at
// the name of the workflow's Broker.
func (w *Workflow) ProblemAt(d *sequence.Destination, why error) *Problem {
	p := w.brokerAt
	if d != nil {
		p = w.places[d]
	}
	p.Message, p.cause = why.Error(), why
	return &p
}

// place returns a Problem with only the source position of v. It is empty for the zero value.
func (v value) place() Problem {
	if v.doc == nil {
		return Problem{}
	}
	return Problem{File: v.doc.file, Line: v.line, Field: v.path}
}
