package flowmodel

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
)

// This file edits running flows at random, without changing their results. An edit adds, removes or moves a pass-through step (an "extra"),
// or changes a step's address. The test still notices misrouted events. Regular steps write their names into the event's data, so a skipped
// or repeated step shows there. And if an extra is in every version of the flow, the test requires a call to it.

// extra is a step of a Sequence that passes its data through unchanged.
type extra struct {
	name   string
	manner manner
	// lasting is true if every version of the flow so far has had this step.
	lasting bool
}

type manner uint8

const (
	quick   manner = iota
	slow           // calls outlast the time that a removed step is given to finish
	failing        // fails the first few attempts
	late           // responds with 202, and later posts its answer to a callback URL
)

// position is one step of a Sequence. Either part or extra is set.
type position struct {
	part    *node
	extra   *extra
	address int // incremented each time an edit changes the step's address
}

// drawPositions returns the steps of the first version of the Sequence n: its child nodes, plus up to two pass-through steps.
func (t *tree) drawPositions(r *rand.Rand, n *node) (positions []position) {
	for _, p := range n.parts {
		positions = append(positions, position{part: p})
	}
	for range r.IntN(3) {
		x := t.newExtra(r, n)
		x.lasting, positions = true, slices.Insert(positions, r.IntN(len(positions)+1), position{extra: x})
	}
	return positions
}

func (t *tree) newExtra(r *rand.Rand, n *node) *extra {
	x := &extra{name: fmt.Sprint(n.name, "x", len(t.extras)), manner: []manner{quick, quick, slow, failing, failing, late}[r.IntN(6)]}
	t.extras[x.name] = x
	return x
}

// edit makes one change to a Sequence.
func (t *tree) edit(r *rand.Rand) {
	if len(t.sequences) == 0 {
		return
	}
	n := t.sequences[r.IntN(len(t.sequences))]
	var extras []int
	for i, p := range n.positions {
		if p.extra != nil {
			extras = append(extras, i)
		}
	}
	switch how, i := r.IntN(7), r.IntN(len(n.positions)); {
	// Change a step's address, but only in a top-level flow that deduplicates. Elsewhere, an event that is posted twice runs twice. A new
	// address would give the second run different idempotency keys, so the step would act twice.
	case how == 0 && n == t.root && t.deduplicate && (n.positions[i].extra != nil || n.positions[i].part.kind == step):
		n.positions[i].address++
	case how < 3 || len(extras) == 0:
		n.positions = slices.Insert(n.positions, r.IntN(len(n.positions)+1), position{extra: t.newExtra(r, n)})
	default:
		i = extras[r.IntN(len(extras))]
		moved := n.positions[i]
		if n.positions = slices.Delete(n.positions, i, i+1); how < 5 {
			moved.extra.lasting = false
		} else {
			n.positions = slices.Insert(n.positions, r.IntN(len(n.positions)+1), moved)
		}
	}
}

// waitsDiffer reports whether an edit has added or removed a step that answers late.
func (t *tree) waitsDiffer() bool {
	for _, x := range t.extras {
		if x.manner == late && !x.lasting {
			return true
		}
	}
	return false
}

// Edit makes a random change to one Sequence, and returns the new YAML of all flows.
func (h *History) Edit(r *rand.Rand) (yaml string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tree.edit(r)
	return h.tree.yaml(h.Server)
}

// ticksOf returns how long the step call e takes, in units of Options.Tick.
func (h *History) ticksOf(e effect) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch x := h.tree.extras[e.step]; {
	case x == nil || x.manner != slow:
		return int(dice(e.step, e.order) % 3)
	case h.Simulated:
		return []int{5, 20, 200}[dice(e.step, e.order)%3]
	}
	return 5
}

// serveExtra handles a call to a pass-through step. The caller must hold h.mu.
func (h *History) serveExtra(w http.ResponseWriter, x *extra, c *call, data, link string) {
	if x.manner == failing && c.attempts <= int(dice(x.name, c.order)%16) {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	if h.act(c); x.manner != late {
		_, _ = w.Write(h.newEvent(w.Header(), "passed", c.order, data))
		return
	}
	if !c.links[link] {
		c.links[link] = true
		h.send(func() { h.letGoOn(link, c.effect) })
	}
	w.WriteHeader(http.StatusAccepted)
}

// letGoOn lets a waiting event continue unchanged, by posting an empty answer to the step's callback URL. This must work even if the step
// was removed from the flow.
func (h *History) letGoOn(link string, e effect) {
	h.Sleep(int(dice("late", e.step, e.order) % 30))
	status, text := h.insist(http.MethodPost, link, func(http.Header) []byte { return nil })
	h.mu.Lock()
	defer h.mu.Unlock()
	// Accept 410 Gone in two cases: the test cancelled the event, or an edit may have removed the step. After a crash, an event no longer
	// waits for a removed step's answer.
	if status != http.StatusAccepted && status != http.StatusOK && !(status == http.StatusGone && (h.orders[e.order].cancelled || !h.tree.extras[e.step].lasting)) {
		h.fault("the link of %v answers %d, %q", e, status, text)
	}
}
