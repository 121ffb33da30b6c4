package flowmodel

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
)

// Edits change no result, whenever they apply: they add, remove and move extra steps, which pass the data on, and they give
// steps new addresses. So the interpreter need not know of them. An event that loses its way skips or repeats one of
// the other steps, which shows in its data; or an extra step that the flow had all along, which is counted.

// extra is a step of a Sequence that changes nothing.
type extra struct {
	name   string
	manner manner
	// lasting: the flow has had it from the beginning, and still has.
	lasting bool
}

type manner uint8

const (
	quick   manner = iota
	slow           // its calls outlast the drain of a removed step
	failing        // for some attempts
	late           // it answers by its link
)

// place is a step of a Sequence: one of its parts, or an extra.
type place struct {
	part    *node
	extra   *extra
	address int // counts its new addresses
}

// drawLine returns the first version of a Sequence.
func (t *tree) drawLine(r *rand.Rand, n *node) (line []place) {
	for _, p := range n.parts {
		line = append(line, place{part: p})
	}
	for range r.IntN(3) {
		x := t.newExtra(r, n)
		x.lasting, line = true, slices.Insert(line, r.IntN(len(line)+1), place{extra: x})
	}
	return line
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
	for i, p := range n.line {
		if p.extra != nil {
			extras = append(extras, i)
		}
	}
	switch how, i := r.IntN(7), r.IntN(len(n.line)); {
	// A post that comes again, and an inner flow that is entered again, begin anew and so get the new address's keys.
	case how == 0 && n == t.root && t.deduplicate && (n.line[i].extra != nil || n.line[i].part.kind == step):
		n.line[i].address++
	case how < 3 || len(extras) == 0:
		n.line = slices.Insert(n.line, r.IntN(len(n.line)+1), place{extra: t.newExtra(r, n)})
	default:
		i = extras[r.IntN(len(extras))]
		moved := n.line[i]
		if n.line = slices.Delete(n.line, i, i+1); how < 5 {
			moved.extra.lasting = false
		} else {
			n.line = slices.Insert(n.line, r.IntN(len(n.line)+1), moved)
		}
	}
}

// Edit makes a random edit, and returns the flows.
func (h *History) Edit(r *rand.Rand) (yaml string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tree.edit(r)
	return h.tree.yaml(h.Server)
}

// ticksOf returns how long a step takes for an order.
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

// serveExtra is called with h.mu held.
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

// letGoOn posts nothing to a link, so that its event goes on as it is. The link has to take that, also if its step is removed.
func (h *History) letGoOn(link string, e effect) {
	h.Sleep(int(dice("late", e.step, e.order) % 30))
	status, text := h.insist(http.MethodPost, link, func(http.Header) []byte { return nil })
	h.mu.Lock()
	defer h.mu.Unlock()
	// A call that a crash has cut off counts as failed: if its step is removed by then, the event goes on without.
	if status != http.StatusAccepted && status != http.StatusOK && !(status == http.StatusGone && (h.orders[e.order].cancelled || !h.tree.extras[e.step].lasting)) {
		h.fault("the link of %v answers %d, %q", e, status, text)
	}
}
