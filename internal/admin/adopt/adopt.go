package adopt

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/sequence"
)

// copyLabel marks each object that a move adds. Its value is the old flow's name.
const copyLabel = "sidestep.dev/copy-of"

// Request says which flow moves where.
type Request struct {
	From Source
	// Flow is NAME or KIND/NAME. Namespace may be empty for files.
	Namespace, Flow string
	// Name is the copy's name. The default is an existing copy's name, or the flow's name with a suffix.
	Name string
	// To is the kind of channel, or the class of Broker. The default is Sidestep's.
	To string
}

// Plan has the objects to apply now, and notes for the user.
type Plan struct {
	Objects []map[string]any
	Notes   []string
}

// move is the state of one call of Make.
type move struct {
	Request
	plan Plan
	// live is false for files, whose objects have no status.
	live      bool
	old, copy object
	// triggers maps the names of an old Broker's Triggers to their copies.
	triggers map[string]object
	// waiting is the first reason why the copy must not get events yet.
	waiting string
	// obsolete lists the objects to delete with the old flow, as kubectl names them.
	obsolete []string
}

// Make plans the next stage of a move. Objects that an earlier stage has added are returned as they are, with the user's edits.
func Make(ctx context.Context, r Request) (*Plan, error) {
	_, files := r.From.(Files)
	m := &move{Request: r, live: !files, triggers: map[string]object{}}
	peers, err := m.find(ctx)
	if err != nil {
		return nil, err
	}
	if err := m.copyFlow(ctx, peers); err != nil {
		return nil, err
	}
	if err := m.copyPolicies(ctx); err != nil {
		return nil, err
	}
	if err := m.awaitChannels(ctx); err != nil {
		return nil, err
	}
	if m.old.kind() == sequence.SequenceKind && (m.waiting == "" || m.forwardsTo() == m.Name) {
		m.forward()
	}
	m.advise(ctx)
	return &m.plan, nil
}

// note adds a remark, unless the plan has it already.
func (m *move) note(format string, v ...any) {
	if text := fmt.Sprintf(format, v...); !slices.Contains(m.plan.Notes, text) {
		m.plan.Notes = append(m.plan.Notes, text)
	}
}

// find sets m.old, and returns all flows of its kind and namespace.
func (m *move) find(ctx context.Context) ([]object, error) {
	kinds, name := []capture.Resource{sequences, parallels, brokers}, m.Flow
	if kind, rest, ok := strings.Cut(m.Flow, "/"); ok {
		kind, _, _ = strings.Cut(strings.ToLower(kind), ".")
		kinds = slices.DeleteFunc(kinds, func(r capture.Resource) bool { return kind != r.Plural && kind+"s" != r.Plural })
		if name = rest; len(kinds) == 0 {
			return nil, fmt.Errorf("the flow is %q: want NAME, sequence/NAME, parallel/NAME or broker/NAME, and the namespace after -n", m.Flow)
		}
	}
	var all []object
	var ids, matches []string
	for _, kind := range kinds {
		flows, err := m.list(ctx, kind, m.Namespace)
		if err != nil {
			return nil, err
		}
		for _, f := range flows {
			if all, ids = append(all, f), append(ids, f.id()); f.name() == name {
				m.old, matches = f, append(matches, f.id())
			}
		}
	}
	switch {
	case len(matches) == 0:
		return nil, fmt.Errorf("there is no flow %q in %s; found: %s", m.Flow, m.place(), cmp.Or(strings.Join(ids[:min(len(ids), 20)], ", "), "none"))
	case len(matches) > 1 && matches[0] == matches[1]:
		return nil, fmt.Errorf("the files declare %s more than once: keep one, or choose its namespace with -n", matches[0])
	case len(matches) > 1:
		return nil, fmt.Errorf("several flows have the name %s: say %s", name, strings.Join(matches, " or "))
	case m.old.kind() == sequence.SequenceKind && len(m.old.list("spec", "steps")) == 0:
		return nil, fmt.Errorf("%s has no spec.steps", m.old.id())
	}
	m.Namespace = cmp.Or(m.old.namespace(), m.Namespace)
	return slices.DeleteFunc(all, func(f object) bool { return f.kind() != m.old.kind() || !sameNamespace(f.namespace(), m.Namespace) }), nil
}

func (m *move) place() string {
	if m.live {
		return "namespace " + m.Namespace
	}
	return "the files"
}

var dnsLabel = regexp.MustCompile(`^[a-z]([-a-z0-9]{0,61}[a-z0-9])?$`)

// chooseName sets the copy's name.
func (m *move) chooseName(peers []object) error {
	if i := slices.IndexFunc(peers, m.added); i >= 0 {
		if m.Name != "" && m.Name != peers[i].name() {
			return fmt.Errorf("%s has a copy already, %s: leave out --name to go on with it", m.old.id(), peers[i].id())
		}
		if to := implementation(peers[i]); m.To != "" && m.To != to && !strings.HasSuffix(to, "/"+m.To) {
			return fmt.Errorf("%s has a copy already, %s, on %s: leave out --to to go on with it", m.old.id(), peers[i].id(), to)
		}
		m.Name, m.To = peers[i].name(), implementation(peers[i])
		return nil
	}
	target := strings.ToLower(cmp.Or(m.To[strings.LastIndexByte(m.To, '/')+1:], "sidestep"))
	suffix, _, _ := strings.Cut(target, "channel")
	m.Name = cmp.Or(m.Name, sequence.ChildName(strings.ReplaceAll(m.old.name(), ".", "-"), "-"+cmp.Or(suffix, target)))
	switch to := m.forwardsTo(); {
	case !dnsLabel.MatchString(m.Name):
		return fmt.Errorf("the copy cannot be called %q: give --name up to 63 lower-case letters, digits and '-', beginning with a letter", m.Name)
	case to != "" && named(peers, to) == nil && (m.live || to == m.Name):
		return fmt.Errorf("the first step of %s is sequence/%s, which is not in %s: add it, or restore the former first step", m.old.id(), to, m.place())
	}
	return nil
}

// copyFlow adds the flow's copy to the plan, and a Broker's Triggers.
func (m *move) copyFlow(ctx context.Context, peers []object) (err error) {
	if err := m.chooseName(peers); err != nil {
		return err
	}
	fresh := m.duplicate(m.old, m.Name)
	if m.old.kind() == sequence.BrokerKind {
		err = m.changeClass(fresh)
	} else {
		err = m.changeChannel(ctx, fresh)
	}
	if err != nil {
		return err
	}
	if m.copy, err = m.add(fresh, peers); err != nil {
		return err
	}
	if m.forwardsTo() == m.Name {
		m.plan.Notes = nil // the differences were named while the user could still act on them
		return nil
	}
	if m.old.kind() == sequence.BrokerKind {
		return m.copyTriggers(ctx)
	}
	return nil
}

// duplicate returns the manifest of an object under another name.
func (m *move) duplicate(o object, name string) object {
	d := o.manifest()
	if m.live {
		d = o.manifest(trackingKey) // Argo CD would prune a copy that has its label and is not in Git
	}
	d.set(name, "metadata", "name")
	d.set(sequence.ChildName(m.old.name(), ""), "metadata", "labels", copyLabel)
	return d
}

// added reports whether an earlier stage of this move has added the object.
func (m *move) added(o object) bool {
	return o.text("metadata", "labels", copyLabel) == sequence.ChildName(m.old.name(), "")
}

// add puts a new object into the plan. If it is among the existing objects, add takes and returns that object.
func (m *move) add(o object, existing []object) (object, error) {
	i := slices.IndexFunc(existing, func(e object) bool { return e.name() == o.name() && sameNamespace(e.namespace(), o.namespace()) })
	switch {
	case i < 0:
		o.set(digest(o), "metadata", "labels", digestLabel)
		m.waiting = cmp.Or(m.waiting, o.id()+" is new.")
	case !m.added(existing[i]):
		return nil, fmt.Errorf("%s exists, and was not made for a copy of %s: choose another --name", o.id(), m.old.id())
	default:
		if err := m.checkCurrent(existing[i], o); err != nil {
			return nil, err
		}
		if o = existing[i]; m.live {
			m.waiting = cmp.Or(m.waiting, o.unready())
		}
	}
	m.plan.Objects = append(m.plan.Objects, o.manifest())
	return o, nil
}

// awaitChannels holds the second stage back until each of the copy's channels is ready. Knative calls a flow ready before an
// in-memory channel's controller has seen its subscribers, and until then that channel accepts events and drops them.
func (m *move) awaitChannels(ctx context.Context) error {
	template, behind := m.copy.at("spec", "channelTemplate"), m.copy.at("status", "annotations")
	kind := cmp.Or(template.kind(), behind.text("knative.dev/channelKind"))
	if !m.live || m.waiting != "" || kind == "" {
		return nil
	}
	all, err := m.list(ctx, resource(cmp.Or(template.text("apiVersion"), behind.text("knative.dev/channelAPIVersion")), kind), m.Namespace)
	for _, channel := range all {
		for _, owner := range channel.list("metadata", "ownerReferences") {
			if owner.kind() == m.copy.kind() && owner.text("name") == m.Name {
				m.waiting = cmp.Or(m.waiting, channel.unready())
			}
		}
	}
	return err
}

// forwardsTo returns the name of the Sequence, in the same namespace, that is the old Sequence's first step, or "".
func (m *move) forwardsTo() string {
	steps := m.old.list("spec", "steps")
	if len(steps) == 0 || steps[0].text("ref", "kind") != sequence.SequenceKind || !sameNamespace(steps[0].text("ref", "namespace"), m.Namespace) {
		return ""
	}
	return steps[0].text("ref", "name")
}

// forward adds the old Sequence with the copy as its first step. The later steps stay, since their channels still hold events.
func (m *move) forward() {
	old := m.old.manifest()
	m.plan.Objects = append(m.plan.Objects, old)
	if m.forwardsTo() == m.Name {
		return
	}
	// These retries last half an hour. They are linear, so that forwarding resumes within a minute of an outage's end.
	delivery := object{"retry": 60, "backoffPolicy": "linear", "backoffDelay": "PT1S"}
	if kind := m.copy.text("spec", "channelTemplate", "kind"); kind == inMemoryChannel || kind == sequence.ChannelKind {
		delivery = object{"retry": 0}
		m.note("Forwarding is not retried: an in-memory channel answers with the failure of any step, so a retry would repeat the steps before it.")
	}
	steps := old.value("spec", "steps").([]any) // checked by find
	sink := asObject(steps[0]).at("delivery", "deadLetterSink")
	if sink == nil {
		sink = old.at("spec", "channelTemplate", "spec", "delivery", "deadLetterSink")
	}
	if sink != nil {
		delivery["deadLetterSink"] = sink
	} else if !onSidestep(m.old) {
		m.note("The first step has no dead letter sink: the old channel drops an event that the copy finally refuses.")
	}
	steps[0] = object{"ref": m.copy.ref(), "delivery": delivery}
}
