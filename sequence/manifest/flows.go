package manifest

import (
	"slices"

	"github.com/sidestep-dev/sidestep/sequence"
)

// decodeSpec reads an object's spec. It reports a problem if the spec or any of the required fields is missing.
func (d *document) decodeSpec(root value, spec fields, required ...string) {
	root.object(d.fields(fields{"spec": func(v value) {
		v.object(spec)
		v.require(required...)
	}}))
	root.require("spec")
}

func (d *document) decodeSequence(root value) {
	d.decodeMeta(root, labelName())
	s := &sequence.Sequence{Namespace: d.meta.namespace, Name: d.meta.name, Template: sidestepTemplate()}
	d.decodeSpec(root, fields{
		"steps": func(v value) {
			v.nonEmptyList(func(item value) {
				d.placeStep(s.ChannelName(len(s.Steps)), item)
				s.Steps = append(s.Steps, d.step(item))
			})
		},
		"channelTemplate": func(v value) { s.Template = d.template(v) },
		"reply":           func(v value) { s.Reply = d.destination(v, nil) },
	}, "steps")
	d.load.set.sequences = append(d.load.set.sequences, s)
}

func (d *document) step(v value) sequence.Step {
	var s sequence.Step
	s.Destination = *d.destination(v, fields{
		"delivery": func(v value) { s.Delivery = d.delivery(v) },
	})
	return s
}

func (d *document) decodeParallel(root value) {
	d.decodeMeta(root, labelName())
	p := &sequence.Parallel{Namespace: d.meta.namespace, Name: d.meta.name, Template: sidestepTemplate()}
	d.decodeSpec(root, fields{
		"branches": func(v value) {
			v.nonEmptyList(func(item value) {
				d.placeStep(p.FilterName(len(p.Branches)), item.at("filter"))
				d.placeStep(p.BranchName(len(p.Branches)), item)
				p.Branches = append(p.Branches, d.branch(item))
			})
		},
		"channelTemplate": func(v value) { p.Template = d.template(v) },
		"reply":           func(v value) { p.Reply = d.destination(v, nil) },
	}, "branches")
	d.checkJoin(root, p)
	d.load.set.parallels = append(d.load.set.parallels, p)
}

func (d *document) branch(v value) sequence.Branch {
	var b sequence.Branch
	v.object(fields{
		"filter":     func(v value) { b.Filter = d.destination(v, nil) },
		"subscriber": func(v value) { b.Subscriber = *d.destination(v, nil) },
		"reply":      func(v value) { b.Reply = d.destination(v, nil) },
		"delivery":   func(v value) { b.Delivery = d.delivery(v) },
	})
	v.require("subscriber")
	return b
}

// sidestepTemplate returns the default channel template for flows in files. On a cluster, an administrator sets the default.
func sidestepTemplate() sequence.Template {
	return sequence.Template{APIVersion: sequence.SidestepVersion, Kind: sequence.SidestepKind}
}

// template reads the channelTemplate of a Sequence or Parallel. Its kind is SidestepChannel, or a Channel backed by one.
func (d *document) template(v value) sequence.Template {
	switch t := d.templateType(v, sequence.SidestepKind, sequence.ChannelKind); t.Kind {
	case sequence.SidestepKind:
		v.object(templateFields(func(v value) { t.Spec = d.sidestepSpec(v) }))
		return t
	case sequence.ChannelKind:
		v.object(templateFields(func(v value) { t.Spec = d.channelSpec(v) }))
		return t
	default:
		return sidestepTemplate()
	}
}

func templateFields(spec func(value)) fields {
	return fields{"apiVersion": ignored, "kind": ignored, "spec": spec}
}

// inMemoryKind is the channel kind that Knative's samples use.
const inMemoryKind = "InMemoryChannel"

// noteInMemory adds a notice, once per load, that InMemoryChannels run as SidestepChannels.
func (d *document) noteInMemory(at value) {
	if !d.load.inMemory {
		d.load.inMemory = true
		d.pass(at, "this and every other %s is run as a %s: its events are stored", inMemoryKind, sequence.SidestepKind)
	}
}

// templateType reads a template's API version and kind. If it reports a problem, it returns the zero value.
func (d *document) templateType(v value, allowed ...string) sequence.Template {
	versions := map[string]string{
		sequence.SidestepKind: sequence.SidestepVersion,
		sequence.ChannelKind:  sequence.MessagingVersion,
		inMemoryKind:          sequence.MessagingVersion,
	}
	var t sequence.Template
	var versionAt, kindAt value
	v.eachFieldQuietly(func(key string, field value) {
		switch {
		case field.null():
		case key == "apiVersion":
			versionAt, t.APIVersion = field, field.word("an API version")
		case key == "kind":
			kindAt, t.Kind = field, field.word("a kind")
		}
	})
	switch {
	case kindAt.doc == nil:
		v.at("kind").problem("is required: %s", orList(allowed))
	case !slices.Contains(allowed, t.Kind) && t.Kind != inMemoryKind:
		kindAt.problem("want %s, got %q: other channels do not run here", orList(allowed), kindAt.text())
	case versionAt.doc == nil:
		v.at("apiVersion").problem("is required: %s for a %s", versions[t.Kind], t.Kind)
	case t.APIVersion != versions[t.Kind]:
		versionAt.problem("want %s for a %s, got %q", versions[t.Kind], t.Kind, versionAt.text())
	case t.Kind == inMemoryKind:
		d.noteInMemory(kindAt)
		return sidestepTemplate()
	default:
		return t
	}
	return sequence.Template{}
}
