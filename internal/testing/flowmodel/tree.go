package flowmodel

import (
	"fmt"
	"math/rand/v2"
	"strings"

	flows "github.com/sidestep-dev/sidestep/sequence"
)

type kind uint8

const (
	step     kind = iota
	sequence      // a Sequence, whose parts run in order
	joined        // a Parallel whose branches are joined
	fanOut        // a Parallel whose branches each reply; only as the root
	broker        // a Broker whose Triggers each reply with a distinct event type; only as the root
)

// node is a step or a flow.
type node struct {
	kind            kind
	namespace, name string
	parts           []*node
	shortCircuit    string
	late            bool       // the step responds with 202, and later posts its answer to a callback URL
	inJoin          bool       // the step is in a joined branch, so its failure goes to the join and is not redriven
	filtered        bool       // the branch has a filter
	reply           bool       // the flow sends its result to a sink; a Broker uses a joining Trigger for that
	positions       []position // a Sequence's current steps
}

// tree holds the nested flows of one History.
type tree struct {
	root        *node
	nodes       map[string]*node
	sequences   []*node
	extras      map[string]*extra
	deduplicate bool
	recorded    bool
}

func newTree(r *rand.Rand, prefix string) *tree {
	t := &tree{nodes: make(map[string]*node), extras: make(map[string]*extra), deduplicate: r.IntN(2) == 0}
	t.root = t.grow(r, prefix, []kind{sequence, sequence, sequence, joined, joined, fanOut, broker}[r.IntN(7)], prefix+"-a", 0, false)
	return t
}

func (t *tree) grow(r *rand.Rand, prefix string, k kind, namespace string, depth int, inJoin bool) *node {
	n := &node{kind: k, namespace: namespace, name: fmt.Sprint(prefix, "n", len(t.nodes)), inJoin: inJoin}
	t.nodes[n.name] = n
	if k == step {
		n.late = r.IntN(4) == 0
		return n
	}
	n.shortCircuit, n.reply = []string{"Always", "Always", "Never"}[r.IntN(3)], depth == 0 && k != broker || r.IntN(3) == 0
	for i := range 2 + r.IntN(2) {
		part, in := step, namespace
		if k != broker && (k != joined || i > 0) && r.IntN(depth+3) < 1 && depth < 3 { // a join's first branch must be a plain step
			if part = []kind{sequence, joined}[r.IntN(2)]; r.IntN(3) == 0 {
				in = prefix + "-b"
			}
		}
		p := t.grow(r, prefix, part, in, depth+1, inJoin || k == joined)
		p.filtered = (k == joined || k == fanOut) && r.IntN(4) == 0
		n.parts = append(n.parts, p)
	}
	if k == sequence {
		n.positions, t.sequences = t.drawPositions(r, n), append(t.sequences, n)
	}
	return n
}

// entrance returns the path at which events enter the root.
func (t *tree) entrance() string {
	n := t.root
	channel := (&flows.Parallel{Name: n.name}).ChannelName()
	switch n.kind {
	case sequence:
		channel = (&flows.Sequence{Name: n.name}).ChannelName(0)
	case broker:
		channel = (&flows.Broker{Name: n.name}).ChannelName()
	}
	return "/" + n.namespace + "/" + channel
}

// yaml returns the flows' manifests. server is the base URL of all steps.
func (t *tree) yaml(server string) string {
	w := writer{server: server, tree: t}
	w.object(t.root)
	return w.String()
}

type writer struct {
	strings.Builder
	server string
	tree   *tree
}

func (w *writer) document(apiVersion, kind, namespace, name, annotations, spec string) {
	fmt.Fprintf(w, "---\n{apiVersion: %s, kind: %s, metadata: {namespace: %s, name: %s, annotations: {%s}}, spec: {%s}}\n",
		apiVersion, kind, namespace, name, annotations, spec)
}

func (w *writer) uri(role, name string) string {
	return fmt.Sprintf(`uri: "%s/%s/%s"`, w.server, role, name)
}

const patient = "delivery: {retry: 1000, backoffPolicy: linear, backoffDelay: PT0.05S}"

// destination writes the objects for n, and returns the YAML with which the parent flow refers to n.
func (w *writer) destination(n *node) string {
	if n.kind == step {
		return w.step(n.namespace, roleStep, n.name, n.late, 0)
	}
	w.object(n)
	return fmt.Sprintf("ref: {apiVersion: flows.knative.dev/v1, kind: %s, namespace: %s, name: %s}",
		map[kind]string{sequence: "Sequence", joined: "Parallel"}[n.kind], n.namespace, n.name)
}

// step returns the YAML that refers to a step. A step that answers by callback needs annotations, so it also gets a Service.
func (w *writer) step(namespace, role, name string, answersLate bool, address int) string {
	path := name
	if address > 0 {
		path += fmt.Sprint("?address=", address)
	}
	if !answersLate {
		return w.uri(role, path)
	}
	w.document("v1", "Service", namespace, name, fmt.Sprintf(`sidestep.dev/answers-within: %s, sidestep.dev/address: "%s"`, answersWithin, w.server), "")
	return fmt.Sprintf(`ref: {apiVersion: v1, kind: Service, name: %s}, uri: "/%s/%s"`, name, role, path)
}

// position returns the YAML that refers to step p of the Sequence n.
func (w *writer) position(n *node, p position) string {
	switch {
	case p.extra != nil:
		return w.step(n.namespace, roleExtra, p.extra.name, p.extra.manner == late, p.address)
	case p.part.kind == step:
		return w.step(n.namespace, roleStep, p.part.name, p.part.late, p.address)
	}
	return w.destination(p.part)
}

func (w *writer) object(n *node) {
	if n.kind == broker {
		w.broker(n)
		return
	}
	var parts []string
	for _, p := range n.positions {
		parts = append(parts, "{"+w.position(n, p)+", "+patient+"}")
	}
	for _, p := range n.parts {
		switch {
		case n.kind == sequence:
		case p.filtered:
			parts = append(parts, "{filter: {"+w.uri(roleFilter, p.name)+"}, subscriber: {"+w.destination(p)+"}, "+patient+"}")
		default:
			parts = append(parts, "{subscriber: {"+w.destination(p)+"}, "+patient+"}")
		}
	}
	kind, list, channel := "Parallel", "branches", "awaitFlows: true, carry: [order], shortCircuit: "+n.shortCircuit
	switch n.kind {
	case sequence:
		kind, list = "Sequence", "steps"
	case joined:
		channel += ", join: {within: 24h}"
	}
	if w.tree.deduplicate { // nested flows get the setting too, to check that they ignore it
		channel += ", deduplicate: 24h"
	}
	if w.tree.recorded {
		channel += ", history: {data: true}"
	}
	spec := fmt.Sprintf("channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {%s}}, %s: [%s]",
		channel, list, strings.Join(parts, ", "))
	if n.reply {
		spec += ", reply: {" + w.uri(roleSink, n.name) + "}"
	}
	w.document("flows.knative.dev/v1", kind, n.namespace, n.name, "", spec)
}

func (w *writer) broker(n *node) {
	annotations := "sidestep.dev/short-circuit: " + n.shortCircuit
	if w.tree.deduplicate {
		annotations += ", sidestep.dev/deduplicate: 24h"
	}
	if w.tree.recorded {
		annotations += ", sidestep.dev/history: '{data: true}'"
	}
	w.document("eventing.knative.dev/v1", "Broker", n.namespace, n.name, annotations, patient)
	trigger := func(name, annotations, filter, to string) {
		w.document("eventing.knative.dev/v1", "Trigger", n.namespace, name, annotations, fmt.Sprintf("broker: %s, filters: [%s], subscriber: {%s}", n.name, filter, to))
	}
	var types []string
	for _, p := range n.parts {
		trigger(p.name, "", "{exact: {type: order}}", w.destination(p))
		types = append(types, answerType(p.name))
	}
	trigger(n.name+"-each", "", "{prefix: {type: "+answerType("")+"}}", w.uri(roleSink, n.name+"-each"))
	if n.reply {
		trigger(n.name+"-all", `sidestep.dev/join-by: order, sidestep.dev/join-within: 24h, sidestep.dev/join-types: "`+strings.Join(types, ",")+`"`,
			"", w.uri(roleSink, n.name))
	}
}

func answerType(step string) string { return "answer." + step }
