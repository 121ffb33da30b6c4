package adopt

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/sequence"
)

// copyPolicies adds the EventPolicies by which the copy admits the old flow's senders, and is admitted where the old flow is.
// Policies add up, so the user's own are never edited.
func (m *move) copyPolicies(ctx context.Context) error {
	all, err := m.listEverywhere(ctx, policies)
	if err != nil {
		return err
	}
	var wanted []object
	guarded := false
	for _, p := range all {
		if p.generated() {
			continue
		}
		guarded = guarded || guards(p, m.old) || guards(p, m.copy)
		if !m.added(p) {
			wanted = append(wanted, m.translate(p)...)
		}
	}
	// A flow without a policy admits its whole namespace by default. A first policy would shut all other senders out.
	var own object
	if guarded {
		own = m.ownPolicy()
	}
	if own != nil {
		wanted = append(wanted, own)
	}
	for _, p := range wanted {
		if _, err := m.add(p, all); err != nil {
			return err
		}
	}
	if err := m.checkOrphans(all); err != nil || own == nil || m.old.kind() != sequence.SequenceKind {
		return err
	}
	if m.Namespace == "" {
		m.obsolete = append(m.obsolete, own.id()) // it has a ref to the old flow
	}
	return m.awaitPolicy(ctx, own)
}

// translate returns the policies that do for the copy what p does for the old flow.
func (m *move) translate(p object) (wanted []object) {
	var senders, renamed []any
	byRef := false
	for _, from := range p.list("spec", "from") {
		accounts := m.accountsInCopy(from.text("sub"))
		senders, renamed = append(senders, accounts...), append(renamed, accounts...)
		if name := m.nameInCopy(from.at("ref"), p.namespace()); name != "" {
			from = asObject(clone(from))
			from.set(name, "ref", "name")
			if from.text("ref", "kind") == triggers.Kind && !onSidestep(m.copy) {
				from = m.account(triggers, name)
			}
			renamed, byRef = append(renamed, from), true
		}
		senders = append(senders, from)
	}
	to := p.list("spec", "to")
	onlyOld := len(to) == 1 && to[0]["ref"] != nil && guards(p, m.old)
	if guards(p, m.old) && !guards(p, m.copy) {
		in := m.duplicate(p, m.companionName(p))
		in.set([]any{object{"ref": m.copy.ref()}}, "spec", "to")
		in.set(senders, "spec", "from")
		wanted = append(wanted, in)
	}
	switch {
	case onlyOld:
		m.obsolete = append(m.obsolete, p.id())
	case renamed != nil:
		out := m.duplicate(p, sequence.ChildName(p.name(), "-from-"+m.Name))
		out.set(renamed, "spec", "from")
		wanted = append(wanted, out)
	}
	if byRef && !onlyOld {
		m.note("%s names the old flow as a sender. Remove that entry when you delete the flow, or the policy stops being ready.", m.where(p))
	}
	return wanted
}

// nameInCopy returns the name of the copy's counterpart to the object that ref names, or "" if that is no part of the old flow.
func (m *move) nameInCopy(ref object, namespace string) string {
	name := ref.text("name")
	switch {
	case !sameNamespace(cmp.Or(ref.text("namespace"), namespace), m.Namespace):
		return ""
	case ref.kind() == m.old.kind() && name == m.old.name():
		return m.Name
	case ref.kind() == sequence.TriggerKind:
		return m.triggers[name].name()
	}
	owner, kind := sequence.OwnerOf(name)
	if owner == m.old.name() && kind == m.old.kind() || sequence.PartOf(entrance(m.old), name).Filter {
		return m.Name + strings.TrimPrefix(name, m.old.name())
	}
	return ""
}

// accountsInCopy returns a policy's entries for the copy's OIDC accounts whose counterparts in the old flow match the pattern.
func (m *move) accountsInCopy(pattern string) (entries []any) {
	namespace, _, _ := strings.Cut(strings.TrimPrefix(pattern, accountPrefix), ":")
	namespace = cmp.Or(m.Namespace, namespace)
	matches := func(subject string) bool {
		start, open := strings.CutSuffix(pattern, "*")
		return open && strings.HasPrefix(subject, start) || strings.EqualFold(pattern, subject)
	}
	try := func(of capture.Resource, name string) {
		copied := subject(of, namespace, m.nameInCopy(object{"kind": of.Kind, "name": name}, m.Namespace))
		if matches(subject(of, namespace, name)) && !matches(copied) {
			entries = append(entries, object{"sub": copied})
		}
	}
	for i := range m.old.list("spec", "steps") {
		try(subscriptions, (&sequence.Sequence{Name: m.old.name()}).ChannelName(i))
	}
	for i := range m.old.list("spec", "branches") {
		p := sequence.Parallel{Name: m.old.name()}
		try(subscriptions, p.FilterName(i))
		try(subscriptions, p.BranchName(i))
	}
	for _, name := range slices.Sorted(maps.Keys(m.triggers)) {
		try(triggers, name)
	}
	return entries
}

const accountPrefix = "system:serviceaccount:"

// subject returns the subject of the tokens that Knative makes for a Subscription or Trigger.
func subject(of capture.Resource, namespace, name string) string {
	return accountPrefix + namespace + ":" + strings.ToLower(sequence.ChildName(name, "-oidc-"+group(of.APIVersion)+"-"+of.Kind))
}

// ownPolicy returns the policy for the senders that the move itself brings: the old Sequence's first Subscription, or the
// Triggers that answer to a Broker. It returns nil if there are none.
func (m *move) ownPolicy() object {
	var from []any
	suffix := "-triggers"
	for _, name := range slices.Sorted(maps.Keys(m.triggers)) {
		from = append(from, m.account(triggers, m.triggers[name].name()))
	}
	if m.old.kind() == sequence.SequenceKind {
		suffix = "-forwarded"
		from = []any{m.account(subscriptions, entrance(m.old))}
	}
	if from == nil {
		return nil
	}
	return m.duplicate(object{
		"apiVersion": policies.APIVersion, "kind": policies.Kind, "metadata": object{"namespace": m.old.namespace()},
		"spec": object{"to": []any{object{"ref": m.copy.ref()}}, "from": from},
	}, sequence.ChildName(m.Name, suffix))
}

// account returns the entry of a policy that admits a Subscription or Trigger. It prefers the name of its OIDC account, because a
// policy with a ref is ready only while that account exists. Knative's Broker and its new Triggers would wait for each other, and
// the policy would have to be deleted with the old flow, at which a channel refuses events for a moment.
func (m *move) account(of capture.Resource, name string) object {
	if m.Namespace == "" {
		return object{"ref": object{"apiVersion": of.APIVersion, "kind": of.Kind, "name": name}}
	}
	return object{"sub": subject(of, m.Namespace, name)}
}

// awaitPolicy holds the second stage back until the copy's first channel obeys p. The copy can be ready earlier, and Knative
// never retries a 403.
func (m *move) awaitPolicy(ctx context.Context, p object) error {
	if !m.live || m.waiting != "" {
		return nil
	}
	channel, err := m.firstChannel(ctx, m.copy)
	derived := sequence.ChildName(m.Name, "-"+p.name())
	if !slices.ContainsFunc(channel.list("status", "policies"), func(applied object) bool { return applied.text("name") == derived }) {
		m.waiting = "The copy's first channel does not obey " + p.id() + " yet."
	}
	return err
}

// guards reports whether a policy applies to a flow, by Knative's rules.
func guards(p, flow object) bool {
	sameKind := func(o object) bool {
		return strings.EqualFold(o.kind(), flow.kind()) && strings.EqualFold(group(o.text("apiVersion")), group(flow.text("apiVersion")))
	}
	all := p.list("spec", "to")
	return sameNamespace(p.namespace(), flow.namespace()) && (len(all) == 0 || slices.ContainsFunc(all, func(to object) bool {
		name := strings.ToLower(to.text("ref", "name"))
		return sameKind(to.at("ref")) && name == flow.name() ||
			flow.kind() != sequence.BrokerKind && name == entrance(flow) ||
			sameKind(to.at("selector")) && selects(to.at("selector"), flow.at("metadata", "labels"))
	}))
}

// selects evaluates a label selector.
func selects(selector, labels object) bool {
	for key := range selector.at("matchLabels") {
		if labels[key] != selector.text("matchLabels", key) {
			return false
		}
	}
	for _, e := range selector.list("matchExpressions") {
		values, _ := e["values"].([]any)
		label, exists := labels[e.text("key")].(string)
		in := exists && slices.Contains(values, any(label))
		if !map[string]bool{"In": in, "NotIn": !in, "Exists": exists, "DoesNotExist": !exists}[e.text("operator")] {
			return false
		}
	}
	return true
}
