package flowmodel

import (
	"hash/fnv"
	"strings"
)

// conduct is how a fake step behaves when it receives a particular test event.
type conduct uint8

const (
	answers     conduct = iota
	stumbles            // the step fails once before it acts
	losesAnswer         // the step acts, and then fails once
	ends                // the step responds without an event
	refuses             // the step responds with 400 until History.healed is set; inside a join, forever
	ignores             // the step promises to answer later, but does so only when it is called again
)

// conductOf picks how step n behaves for a test event. It hashes their names, so the fake step and the interpreter pick the same.
func (h *History) conductOf(n *node, order string) conduct {
	switch d := dice(n.name, order) % 16; {
	// If a Broker joins the replies, every step must reply. A missing reply would make the join wait for a day.
	case d == 0 && !n.late && !(h.tree.root.kind == broker && h.tree.root.reply):
		return ends
	case d == 1:
		return refuses
	case d < 4:
		return stumbles
	case d < 6:
		return losesAnswer
	case d == 6 && n.late && !n.inJoin && h.Simulated:
		return ignores
	}
	return answers
}

func wanted(branch, order string) bool { return dice("filter", branch, order)%3 > 0 }

func dice(texts ...string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(strings.Join(texts, " ")))
	return h.Sum32() >> 8
}

// result is the output of a step or flow. Its data spells out the event's entire path, such as "b(a(order))".
type result struct {
	outcome string // arrived, empty, failed or unwanted
	data    string
}

const arrived, empty, failed, unwanted = "arrived", "empty", "failed", "unwanted"

// meaning is the reference interpreter. It predicts the step calls that one test event causes.
type meaning struct {
	history *History
	order   string
	effects map[effect]int
	letters bool // a dead letter is expected to remain
}

// effect identifies one execution of a step on an event.
type effect struct{ order, step, data string }

func (m *meaning) acts(step, data string) { m.effects[effect{m.order, step, data}]++ }

// run interprets the step or flow n on the given data. It defines the semantics of flows.
func (m *meaning) run(n *node, data string) (r result) {
	switch n.kind {
	case step:
		return m.call(n, data)
	case sequence:
		r = result{arrived, data}
		for i := 0; i < len(n.parts) && r.outcome == arrived; i++ {
			r = m.run(n.parts[i], r.data)
		}
		for _, p := range n.positions {
			if p.extra != nil && p.extra.lasting && r.outcome == arrived {
				m.acts(p.extra.name, "")
			}
		}
	case joined:
		r = join(m.branches(n, data))
	case fanOut:
		for _, b := range m.branches(n, data) {
			m.deliver(n.name, b)
		}
		return result{outcome: empty}
	case broker:
		all := m.branches(n, data)
		for _, b := range all {
			m.deliver(n.name+"-each", b)
		}
		r = join(all)
	}
	if n.reply {
		m.deliver(n.name, r)
	}
	return r
}

func (m *meaning) call(n *node, data string) result {
	switch m.history.conductOf(n, m.order) {
	case refuses:
		if n.inJoin {
			m.letters = true
			return result{outcome: failed}
		}
	case ends:
		m.acts(n.name, data)
		return result{outcome: empty}
	case ignores:
		m.acts(n.name, data) // expect an additional call: the first gets no answer, so the event is redriven
	}
	m.acts(n.name, data)
	return result{arrived, answerOf(n.name, data)}
}

func (m *meaning) branches(n *node, data string) (all []result) {
	for _, p := range n.parts {
		if p.filtered && !wanted(p.name, m.order) {
			all = append(all, result{outcome: unwanted})
		} else {
			all = append(all, m.run(p, data))
		}
	}
	return all
}

func (m *meaning) deliver(sink string, r result) {
	if r.outcome == arrived {
		m.acts(sink, r.data)
	}
}

func answerOf(step, data string) string { return step + "(" + data + ")" }

func join(parts []result) result {
	texts := make([]string, len(parts))
	for i, p := range parts {
		texts[i] = p.outcome + ":" + p.data
	}
	return result{arrived, "[" + strings.Join(texts, " ") + "]"}
}
