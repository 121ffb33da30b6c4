package waking

import (
	"cmp"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// key identifies a node of the graph: a call to a step, a call to its reply destination, or a workflow.Stage inside a workflow step.
type key struct {
	uid   string
	leg   flow.Leg
	stage workflow.StageID
}

// node is a point on an event's path. Once the graph is built, only its statistics (habits) change.
type node struct {
	*habits
	step    *flow.Step
	sleeper *sleeper // nil unless the node calls a server that can scale to zero
	target  *egress.Target
	byURL   bool // the call never bypasses the gateway

	queued bool // events wait before the node for an unknown time
	open   bool // the node's duration is unpredictable
	wait   time.Duration

	// These fields mean the same as in workflow.Stage. An event goes on to all nodes in "next", or only to one if "chooses" is set.
	inner, next                       []*node
	joins, detached, repeats, chooses bool
	outer                             *node
	branch                            int
}

// graph holds the flows in which some step can scale to zero.
type graph struct {
	view     *flow.View
	nodes    map[key]*node
	sleepers map[sleeperKey]*sleeper
	stages   map[string][]*workflow.Stage // by definition
}

// builder builds a graph, and carries over the statistics of the previous graph.
type builder struct {
	*graph
	former   *graph
	scales   map[string]flow.Scale
	joins    map[*flow.Join]*node
	branches map[branchKey]*node
}

type branchKey struct {
	parallel string
	number   int
}

func build(v *flow.View, former *graph, scales map[string]flow.Scale) *graph {
	b := builder{
		graph:  &graph{view: v, nodes: map[key]*node{}, sleepers: map[sleeperKey]*sleeper{}, stages: map[string][]*workflow.Stage{}},
		former: former, scales: scales, joins: map[*flow.Join]*node{}, branches: map[branchKey]*node{},
	}
	namespaces := map[string]bool{}
	for s := range v.Steps() {
		namespaces[s.Channel.Namespace] = namespaces[s.Channel.Namespace] || b.callsSleeper(s)
	}
	var steps []*node
	for s := range v.Steps() {
		if namespaces[s.Channel.Namespace] {
			steps = append(steps, b.addStep(s))
		}
	}
	for _, n := range steps {
		b.link(n)
	}
	b.prune()
	return b.graph
}

func (b *builder) callsSleeper(s *flow.Step) bool {
	if w := s.Workflow; w != nil {
		for _, to := range w.Targets {
			if b.sleeperAt(s, &to.Target) != nil {
				return true
			}
		}
		if slices.ContainsFunc(w.Hosts, func(host string) bool { return b.sleeperAt(s, endpointOf(w, "http://"+host)) != nil }) {
			return true
		}
	}
	return b.sleeperAt(s, s.Subscriber) != nil || s.Reply != nil && b.sleeperAt(s, &s.Reply.Target) != nil
}

// endpointOf returns the target of a workflow's "call: http".
func endpointOf(w *flow.Workflow, origin string) *egress.Target {
	t := &egress.Target{URL: origin}
	o := t.Origin()
	t.Wake = w.Wakes[net.JoinHostPort(o.Host, o.Port)]
	return t
}

// sleeperAt returns the server behind a target of s, or nil if the target never scales to zero or is in another namespace.
func (b *builder) sleeperAt(s *flow.Step, t *egress.Target) *sleeper {
	if t == nil || t.Wake == "" && len(b.scales) == 0 {
		return nil
	}
	u, err := url.Parse(t.URL)
	if err != nil {
		return nil
	}
	k, labels := sleeperKey{namespace: s.Channel.Namespace, host: u.Host}, strings.Split(strings.ToLower(u.Hostname()), ".")
	scale, knative := b.scales[strings.Join(labels, ".")]
	if strings.HasPrefix(t.Wake, "/") {
		k.path = t.Wake
	}
	switch {
	case knative && labels[1] == k.namespace:
		k.host = scale.Host
	case knative, k.path == "", len(labels) > 2 && labels[2] == "svc" && labels[1] != k.namespace:
		return nil
	}
	b.sleepers[k] = cmp.Or(b.sleepers[k], b.former.sleepers[k], &sleeper{sleeperKey: k, scale: scale})
	return b.sleepers[k]
}

func (b *builder) add(s *flow.Step, k key, t *egress.Target) *node {
	n := &node{habits: new(habits), step: s, target: t, sleeper: b.sleeperAt(s, t), queued: t != nil && t.Limited()}
	if was := b.former.nodes[k]; was != nil && was.step.Address == s.Address && definitionOf(was.step) == definitionOf(s) {
		n.habits = was.habits
	}
	b.nodes[k] = n
	return n
}

func definitionOf(s *flow.Step) string {
	if s.Workflow == nil {
		return ""
	}
	return s.Workflow.Definition
}

// serverOf returns the server to wake for s. That is normally its subscriber. But another Knative Service may run the step together with
// others in one pod, and then gets the events instead (Scale.StandIn).
func (b *builder) serverOf(s *flow.Step) *egress.Target {
	if !s.Can(flow.RunInPod) {
		return s.Subscriber
	}
	u, err := url.Parse(s.Subscriber.URL)
	if err != nil || u.Scheme != "http" || b.scales[u.Host].StandIn == "" {
		return s.Subscriber
	}
	standIn := &egress.Target{URL: "http://" + b.scales[u.Host].StandIn}
	if s.Subscriber.Wake == egress.NoWake {
		standIn.Wake = egress.NoWake
	}
	return standIn
}

func (b *builder) addStep(s *flow.Step) *node {
	n := b.add(s, key{uid: s.UID}, b.serverOf(s))
	n.open, n.byURL = s.AnswersWithin > 0, s.Unrepeatable
	if s.IsBranch() && !s.Removed() {
		b.branches[branchKey{s.JoinSource(), s.Part.Number}] = n
	}
	if s.Join != nil && s.Part.Parallel && !s.Removed() && s.Part.Number < len(s.Join.Names) {
		if b.joins[s.Join] == nil {
			b.joins[s.Join] = &node{habits: new(habits), step: s.Join.Host, joins: true, inner: make([]*node, len(s.Join.Names))}
		}
		if n.outer, n.branch = b.joins[s.Join], s.Part.Number; s.Part.Filter {
			n.outer.inner[n.branch] = n
		}
	}
	return n
}

// link sets the edges of a step's node.
func (b *builder) link(n *node) {
	s := n.step
	switch {
	case s.Kind == flow.CallsFlow:
		n.inner = b.entry(s, b.view.ByLog(s.Calls))
		n.open = len(n.inner) == 0
	case s.Workflow != nil:
		b.addWorkflow(n)
	}
	if !s.JoinsAnswer() {
		n.next = b.after(s)
	} else if n.next = []*node{nil}; n.outer != nil && s == s.Join.Host {
		n.outer.next = b.after(s)
	}
}

// after returns the nodes to which the answer of s goes next.
func (b *builder) after(s *flow.Step) (next []*node) {
	switch {
	case s.Part.Filter:
		return []*node{b.branches[branchKey{s.JoinSource(), s.Part.Number}]}
	case s.RepliesOverHTTP() && s.Successor() != nil:
		next = b.entry(s, s.Successor().Channel)
	case s.Reply != nil && s.Reply.Channel == "":
		next = []*node{b.add(s, key{uid: s.UID, leg: flow.ToReply}, &s.Reply.Target)}
		next[0].byURL = true
	default:
		next = b.entry(s, s.ReplyChannel)
	}
	if s.Last() {
		next = append(next, nil)
	}
	return next
}

// entry returns the nodes that get the events which s sends to c. It returns none for a Broker, where the matching Triggers
// depend on the event.
func (b *builder) entry(s *flow.Step, c *flow.Channel) (first []*node) {
	if c == nil || c.Broker || c.Namespace != s.Channel.Namespace {
		return nil
	}
	for _, sub := range c.Subscriptions {
		n := b.nodes[key{uid: sub.UID}]
		if n = cmp.Or(n.outer, n); !slices.Contains(first, n) {
			first = append(first, n)
		}
	}
	return first
}

func (b *builder) addWorkflow(whole *node) {
	s, w := whole.step, whole.step.Workflow
	stages, known := b.former.stages[w.Definition]
	if !known {
		if p, err := workflow.Compile(w.Definition); err == nil { // ignore a compile error here, because the workflow's runs report it
			stages = p.Stages()
		}
	}
	if b.stages[w.Definition] = stages; len(stages) == 0 {
		whole.open = true
		return
	}
	nodes := make(map[*workflow.Stage]*node, len(stages))
	for _, stage := range stages {
		to := w.Targets[stage.Target]
		if stage.Origin != "" {
			to.Target = *endpointOf(w, stage.Origin)
		}
		// Put inWorkflow into the key. The root stage has a zero StageID, so its key would otherwise equal the step's key.
		n := b.add(s, key{s.UID, inWorkflow, stage.StageID}, &to.Target)
		n.byURL, n.queued = stage.Origin != "" || slices.Contains(w.Unrepeatable, stage.Target), n.queued || stage.Limited
		n.open, n.wait, n.chooses, n.branch = stage.Open, stage.Wait, len(stage.Next) > 1, stage.Branch
		n.joins, n.detached, n.repeats = len(stage.Inner) > 1 && !stage.Compete, stage.Detached, stage.Repeats
		if to.Channel != "" && w.Refusals[to.Channel] == "" {
			n.inner = b.entry(s, b.view.ByLog(to.Channel))
		}
		n.open = n.open || to.Channel != "" && len(n.inner) == 0 && !n.detached
		nodes[stage] = n
		if asleep := sleepsAt(s, stage.Path); b.nodes[asleep] == nil && !stage.If {
			b.nodes[asleep] = n
		}
	}
	for stage, n := range nodes {
		n.outer = cmp.Or(nodes[stage.Outer], whole)
		for _, first := range stage.Inner {
			n.inner = append(n.inner, nodes[first])
		}
		for _, next := range stage.Next {
			n.next = append(n.next, nodes[next])
		}
	}
	whole.inner = []*node{nodes[stages[0]]}
}

// inWorkflow is a special value for key.leg. It marks the nodes inside a workflow.
const inWorkflow = ^flow.Leg(0)

// sleepsAt returns the key of the node for the workflow task at which a stored run sleeps. The key uses only the task's path, because a
// stored run does not record the rest of the StageID.
func sleepsAt(s *flow.Step, path string) key {
	return key{s.UID, inWorkflow, workflow.StageID{Path: path}}
}

// prune removes the nodes that are not connected to a scale-to-zero server, so that their calls need no forecast.
func (b *builder) prune() {
	neighbours, kept := map[*node][]*node{}, map[*node]bool{nil: true}
	var todo []*node
	connect := func(n *node) {
		for _, other := range slices.Concat(n.inner, n.next, []*node{n.outer}) {
			neighbours[n], neighbours[other] = append(neighbours[n], other), append(neighbours[other], n)
		}
	}
	for _, n := range b.joins {
		connect(n)
	}
	for _, n := range b.nodes {
		if connect(n); n.sleeper != nil {
			todo = append(todo, n)
		}
	}
	for ; len(todo) > 0; todo = todo[1:] {
		if n := todo[0]; !kept[n] {
			kept[n], todo = true, append(todo, neighbours[n]...)
		}
	}
	for k, n := range b.nodes {
		if !kept[n] {
			delete(b.nodes, k)
		}
	}
}
