package manifest

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/webhook"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// WorkflowKind is the value of Address.Kind for a workflow.
const WorkflowKind = "Workflow"

// Keys in the document.metadata of a workflow file.
const (
	brokerKey  = annotationPrefix + "broker"
	targetsKey = annotationPrefix + "targets"
	hostsKey   = annotationPrefix + "allow-hosts"
	replyKey   = annotationPrefix + "reply"
	channelKey = annotationPrefix + "channel"
)

// workflowFile is an Open Workflow Specification file. The workflow becomes one channel and one Subscription, which share its name.
type workflowFile struct {
	*workflow.Program
	spec    sequence.ChannelSpec
	broker  *objectKey
	targets map[string]*sequence.Destination
	hosts   []string
	reply   *sequence.Destination

	triggers []WorkflowTrigger
	notices  Problems
	brokerAt value
}

func (w *workflowFile) expand() (sequence.Channel, sequence.Subscription) {
	ref := w.ref()
	return sequence.Channel{APIVersion: ref.APIVersion, Kind: ref.Kind, Namespace: w.Namespace, Name: w.Name, Spec: w.spec},
		sequence.Subscription{Namespace: w.Namespace, Name: w.Name, Channel: ref, Reply: w.reply}
}

func (w *workflowFile) listens() (all []flow.Listen) {
	for _, f := range w.Filters {
		all = append(all, flow.Listen{Filter: f.Text, Attributes: f.Attributes})
	}
	return all
}

func (w *workflowFile) ref() sequence.Ref {
	return sequence.Ref{APIVersion: sequence.SidestepVersion, Kind: sequence.SidestepKind, Name: w.Name}
}

func (d *document) decodeWorkflow(root value) {
	p, err := workflow.FromYAML(root.node, d.overrides())
	if problems := (workflow.Problems{}); errors.As(err, &problems) {
		for _, problem := range problems {
			d.placeIn(root, workflow.Place{Line: problem.Line, Field: problem.Field}).problem("%s", problem.Message)
		}
		return
	}
	p = p.Description() // drop the compiled code: a Set is long-lived, and the code is needed only while the workflow runs
	w := &workflowFile{Program: p, targets: map[string]*sequence.Destination{}}
	d.workflow = w
	noticed := len(d.load.set.Notices)
	root.within("document", func(header value) {
		if d.kind == WorkflowKind { // the definition is embedded in a SidestepWorkflow
			p.Namespace, p.Name = d.meta.namespace, d.meta.name
		} else {
			d.kind, d.meta.namespace, d.meta.name = WorkflowKind, p.Namespace, p.Name
			header.within("namespace", func(v value) { checkLabel(v, p.Namespace) })
			header.within("name", d.declareWorkflow)
		}
		header.within("metadata", func(v value) { d.workflowMetadata(v, w) })
	})
	for _, call := range p.Targets {
		if w.targets[call.Name] == nil {
			d.placeIn(root, call).problem("no target %q is declared; add it to %s in document.metadata%s",
				call.Name, targetsKey, didYouMean(call.Name, maps.Keys(w.targets)))
		}
	}
	if w.broker == nil && len(p.Emits) > 0 {
		d.pass(d.placeIn(root, p.Emits[0]), "only gives its event as output: name a Broker with %s in document.metadata", brokerKey)
	}
	if w.broker == nil && len(p.Listens) > 0 {
		d.pass(d.placeIn(root, p.Listens[0]), "will fail: name a Broker with %s in document.metadata", brokerKey)
	}
	for _, inner := range p.Flows {
		d.innerWorkflow(d.placeIn(root, inner), w, inner.Name)
	}
	origin := value{offset: root.offset} // copy only the offset, so that the closure below does not keep the YAML tree in memory
	d.load.checks = append(d.load.checks, func(*index) {
		for _, other := range p.OtherVersions(d.definitionOf) {
			d.pass(d.placeIn(origin, other), "%s", other.Name)
		}
	})
	d.placeStep(w.Name, root)
	d.warnOfLostZeros(root, root.node, "")
	for _, value := range p.BadPatterns {
		d.pass(d.placeIn(root, value), "matches only itself: %s", value.Name)
	}
	for _, text := range p.Literals {
		d.pass(d.placeIn(root, text), "is taken as it is: %s", workflow.WholeValue)
	}
	for _, comparison := range p.ErrorComparisons {
		d.pass(d.placeIn(root, comparison), "%s", workflow.OtherErrorDomain)
	}
	for _, trap := range slices.Concat(p.CatchTraps, p.EnvTraps, p.Slips) {
		d.pass(d.placeIn(root, trap), "%s", trap.Name)
	}
	d.load.checks = append(d.load.checks, func(ix *index) {
		for _, name := range slices.Sorted(maps.Keys(p.IfUnrepeatable)) {
			if trap, to := p.IfUnrepeatable[name], w.targets[name]; to != nil && ix.step(to, w.Namespace).Unrepeatable {
				d.placeIn(origin, trap).slip(trap.Name)
			}
		}
	})
	if on := p.Schedule.On; on != nil {
		d.triggerOf(w, d.placeIn(root, *on))
	}
	w.notices = slices.Clone(d.load.set.Notices[noticed:])
	d.load.set.workflows = append(d.load.set.workflows, w)
}

// definitionOf returns the text of a workflow in d's namespace, or "".
func (d *document) definitionOf(name string) string {
	if at, declared := d.load.declared[objectKey{WorkflowKind, d.meta.namespace, name}]; declared && at.doc.workflow != nil {
		return at.doc.workflow.Text
	}
	return ""
}

func checkLabel(v value, name string) {
	if name == "" {
		v.problem("is empty")
	}
	labelName().check(v, name)
}

// placeIn translates a position in a workflow definition to a position in the YAML file, for reporting problems.
func (d *document) placeIn(root value, p workflow.Place) value {
	return value{doc: d, path: p.Field, line: p.Line + root.offset}
}

func (d *document) declareWorkflow(name value) {
	checkLabel(name, d.meta.name)
	key := objectKey{WorkflowKind, d.meta.namespace, d.meta.name}
	if first, ok := d.load.declared[key]; ok {
		name.problem("%s is declared twice; first at %s:%d", key, first.doc.file, first.line)
		return
	}
	d.load.declared[key] = name
}

var hostPattern = regexp.MustCompile(`^((\*\.)?[a-z0-9_]([a-z0-9_.-]*[a-z0-9])?|\[[0-9a-f:]+\])(:\d{1,5})?$`)

func (d *document) workflowMetadata(metadata value, w *workflowFile) {
	known := fields{
		brokerKey: func(v value) {
			w.broker, w.brokerAt = &objectKey{sequence.BrokerKind, w.Namespace, v.word("the name of a Broker")}, v
			if isString(v.node) {
				checkLabel(v, w.broker.name)
			}
			if !d.load.set.captured {
				d.useBroker(v, *w.broker)
			}
			d.load.checks = append(d.load.checks, func(ix *index) {
				if _, there := ix.referents[*w.broker]; !there && !ix.captured {
					v.problem("no %s is declared in these files; declare it%s", *w.broker, ix.near(*w.broker))
				}
			})
		},
		targetsKey: func(v value) {
			v.eachField(func(name string, target value) { w.targets[name] = d.workflowTarget(target, w) })
		},
		hostsKey: func(v value) {
			v.list(func(item value) {
				host := strings.ToLower(item.word("a host"))
				if w.hosts = append(w.hosts, host); !hostPattern.MatchString(host) {
					item.problem("want a host such as api.example.com, *.example.com or localhost:8080")
				}
			})
		},
		workflow.OverlapKey:  ignored, // package workflow reads this key and the next three
		workflow.RetryKey:    ignored,
		workflow.LabelsKey:   ignored,
		workflow.KeepKey:     ignored,
		flow.LifecycleTarget: func(v value) { w.targets[flow.LifecycleTarget] = d.destination(v, nil) },
		webhook.MetadataKey:  checkWebhook,
		replyKey:             func(v value) { w.reply = d.destination(v, nil) },
		workflow.EnvKey:      ignored,
		channelKey: func(v value) {
			w.spec = d.sidestepSpec(v)
			if w.spec.History.Labels != "" {
				v.at("history.labels").problem("is for other flows; a workflow names its labels with %s in document.metadata", workflow.LabelsKey)
			}
			for _, field := range []string{"ordering", "join", "retain", "awaitFlows"} {
				v.within(field, func(v value) {
					v.problem("is not supported for a workflow; set it on a Sequence that has the workflow as a step")
				})
			}
		},
	}
	metadata.eachFieldQuietly(func(key string, v value) {
		v.slip(notation.PrefixWarning(key))
		if read := known[key]; read != nil {
			read(v)
		} else if strings.HasPrefix(key, annotationPrefix) {
			v.problem("unknown key; known are %s%s", wordList(slices.Sorted(maps.Keys(known)), "and"), suggestion(key, known))
		}
	})
}

var secretName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9.-]{0,251}[a-zA-Z0-9])?$`)

// checkWebhook validates the webhook settings without storing them. Set.Table reads them again from the workflow's text.
func checkWebhook(v value) {
	if v.null() {
		v.problem("want a scheme and a secret, such as {scheme: stripe, secret: NAME}")
		return
	}
	v.object(fields{
		"scheme": func(v value) { v.oneOf(webhook.Stripe, webhook.GitHub, webhook.Slack, webhook.Standard) },
		"secret": func(v value) {
			if name := v.word("the name of a secret"); isString(v.node) && !secretName.MatchString(name) {
				v.problem("want the name of a secret, of letters, digits, '-' and '.'; the signing secret goes into its key %q", webhook.SecretKey)
			}
		},
	})
	v.require("scheme", "secret")
}

// workflowTarget reads one entry of sidestep.dev/targets: a step or flow that the workflow's "call: event" tasks can send to.
func (d *document) workflowTarget(v value, w *workflowFile) *sequence.Destination {
	target := d.destination(v, nil)
	d.load.checks = append(d.load.checks, func(ix *index) {
		to, why := ix.resolve(target, w.Namespace)
		switch step := ix.step(target, w.Namespace); {
		case why != nil: // already reported by d.destination
		case to.Channel == w.Namespace+"/"+w.Name:
			v.problem("is the workflow itself; loop with for or then")
		case target.Ref != nil && target.Ref.Kind == sequence.BrokerKind:
			v.problem("is a Broker, which gives no answer; name it with %s, and use emit", brokerKey)
		case step.CheckTarget() != nil:
			v.problem("%v", step.CheckTarget())
		}
	})
	return target
}

// innerWorkflow checks the name of a workflow that w starts with a "run" task.
func (d *document) innerWorkflow(v value, w *workflowFile, name string) {
	if name == w.Name {
		v.problem("is the workflow itself; loop with for or then")
	}
	if w.targets[name] != nil {
		v.problem("is also the name of a target in %s; rename that", targetsKey)
	}
	d.load.checks = append(d.load.checks, func(*index) {
		if _, there := d.load.declared[objectKey{WorkflowKind, w.Namespace, name}]; !there {
			d.pass(v, "will fail: these files have no workflow %q in namespace %q", name, w.Namespace)
		}
	})
}

// triggerOf generates the Trigger that starts a run of the workflow for each Broker event that matches schedule.on.
func (d *document) triggerOf(w *workflowFile, on value) {
	if w.broker == nil {
		d.pass(on, "starts no runs: name a Broker with %s in document.metadata", brokerKey)
		return
	}
	spec := flow.AnyOf(w.Schedule.Filters)
	ref := w.ref()
	t := &trigger{Trigger: sequence.Trigger{Namespace: w.Namespace, Name: w.Name + "-schedule", Subscriber: sequence.Destination{Ref: &ref}}, broker: *w.broker}
	w.triggers = append(w.triggers, WorkflowTrigger{t.Name, w.Schedule.Filters})
	var err error
	if t.filter, err = filter.New(spec); err != nil {
		on.problem("%v", err)
	}
	key := objectKey{sequence.TriggerKind, t.Namespace, t.Name}
	if first, taken := d.load.declared[key]; taken {
		on.problem("stands for the %s, which is declared at %s:%d; rename that", key, first.doc.file, first.line)
	}
	d.load.declared[key], d.load.set.triggers = on, append(d.load.set.triggers, t)
}

// wakesOf returns the annotations that say how to start a Service that has scaled to zero, keyed by host:port. It includes a Service only
// if it is in the workflow's namespace, and its address is written out in the workflow's definition.
func (b *tableBuilder) wakesOf(w *workflowFile) (wakes map[string]string) {
	for key, to := range b.index.referents {
		if to.annotations.Wake == "" || key.namespace != w.Namespace {
			continue
		}
		o := originOf(to.address)
		if host := net.JoinHostPort(o.Host, o.Port); slices.Contains(w.Hosts, host) {
			if wakes == nil {
				wakes = map[string]string{}
			}
			wakes[host] = max(wakes[host], to.annotations.Wake) // if Services share an address, "false" wins over a path
		}
	}
	return wakes
}

// addWorkflows attaches each workflow to its Subscription, as the step to run.
func (b *tableBuilder) addWorkflows(channels map[string]*flow.Channel) error {
	for _, w := range b.set.workflows {
		c := channels[w.Namespace+"/"+w.Name]
		step := &flow.Workflow{Definition: w.Text, Hosts: slices.Concat(w.Hosts, w.hosts), Targets: map[string]flow.Destination{}}
		step.Listens, step.Wakes = w.listens(), b.wakesOf(w)
		for _, inner := range w.Flows {
			step.Targets[inner.Name] = flow.Destination{Channel: w.Namespace + "/" + inner.Name}
		}
		if w.broker != nil {
			step.Broker = b.index.referents[*w.broker].channel
		}
		for name, target := range w.targets {
			to, err := b.destination(target, w.Namespace)
			if err != nil {
				return fmt.Errorf("make table: workflow %s: target %s: %w", c.LogName(), name, err)
			}
			if ref := target.Ref; b.set.captured && ref != nil && to.Channel == "" &&
				slices.Contains([]string{sequence.SequenceKind, sequence.ParallelKind, workflowObjectKind}, ref.Kind) {
				to = &flow.Destination{Channel: ref.Namespace + "/" + ref.Name} // treat the target as a flow, although the files do not declare it
			}
			step.Targets[name] = *to
			if b.index.step(target, w.Namespace).Unrepeatable {
				step.Unrepeatable = append(step.Unrepeatable, name)
			}
		}
		slices.Sort(step.Unrepeatable)
		c.Subscriptions[0].Workflow, c.Subscriptions[0].Step = step, w.Name
		c.Webhook, c.KeepsInput = webhook.In(w.Text), workflow.KeepsInput(w.Text)
	}
	return nil
}
