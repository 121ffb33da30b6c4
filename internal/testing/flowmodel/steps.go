package flowmodel

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// These are the roles of the model's steps. A step's role is the first segment of its URL path.
const (
	roleStep   = "step"
	roleExtra  = "extra" // a pass-through step; see edits.go
	roleFilter = "filter"
	roleSink   = "sink"
)

// maxAttempts is the number of attempts at one call after which the test panics. Only an endless retry loop gets that far.
const maxAttempts = 200

// call is the state that the steps keep for each Idempotency-Key.
type call struct {
	effect
	attempts int
	acted    bool
	ignored  bool
	links    map[string]bool // callback URLs received for a late answer; a change to the flow may alter the URL
	counted  int             // late answers that were accepted with 202
}

// ServeHTTP implements all steps of the history's flows.
func (h *History) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		w.WriteHeader(http.StatusRequestTimeout) // the calling dispatcher was killed
		return
	}
	role, name, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	e := effect{order: r.Header.Get("Ce-Order"), step: name, data: textOf(body)}
	switch role {
	case roleFilter:
		e.step += "-filter"
	case roleExtra:
		e.data = "" // ignore a pass-through step's data, which changes when the step is moved
	}
	h.checkNotCancelled(r.Header.Get("Idempotency-Key"), e)
	h.Sleep(h.ticksOf(e))
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.callOf(r.Header.Get("Idempotency-Key"), e)
	switch {
	case role == roleStep:
		h.serveStep(w, h.tree.nodes[name], c, r.Header.Get("Ce-Answerlink"))
	case role == roleSink:
		h.act(c)
		w.WriteHeader(http.StatusAccepted)
	case role == roleExtra:
		h.serveExtra(w, h.tree.extras[name], c, textOf(body), r.Header.Get("Ce-Answerlink"))
	case wanted(name, e.order):
		_, _ = w.Write(h.newEvent(w.Header(), "passed", e.order, e.data))
	}
}

func (h *History) callOf(key string, e effect) *call {
	c := h.calls[key]
	if c == nil {
		c = &call{effect: e, links: make(map[string]bool)}
		h.calls[key] = c
	}
	if c.attempts++; c.effect != e || key == "" {
		h.fault("the key %q is that of %v, and of %v", key, c.effect, e)
	}
	if c.attempts > maxAttempts {
		panic(fmt.Sprintf("history %d: %v comes without end\n%s", h.Seed, e, h.tree.yaml(h.Server)))
	}
	return c
}

// checkNotCancelled fails the test if a step gets a new call for a cancelled event. Calls already in flight may finish.
func (h *History) checkNotCancelled(key string, e effect) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if o, c := h.orders[e.order], h.calls[key]; o != nil && o.stopped && (c == nil || !c.acted) {
		h.fault("%v after the order was cancelled", e)
	}
}

func (h *History) act(c *call) {
	if !c.acted {
		c.acted = true
		h.effects[c.effect]++
	}
}

func (h *History) serveStep(w http.ResponseWriter, n *node, c *call, link string) {
	conduct := h.conductOf(n, c.order)
	switch {
	case conduct == refuses && (n.inJoin || !h.healed):
		w.WriteHeader(http.StatusBadRequest)
		return
	case conduct == stumbles && c.attempts == 1:
		w.WriteHeader(http.StatusInternalServerError)
		return
	case conduct == ignores && !c.acted:
		c.ignored = h.effects[c.effect] == 0
	}
	if h.act(c); n.late && !c.links[link] {
		if c.links[link] = true; !c.ignored {
			h.send(func() { h.answerLate(link, c) })
		}
	}
	switch {
	case conduct == losesAnswer && c.attempts == 1:
		w.WriteHeader(http.StatusInternalServerError)
	case n.late:
		w.WriteHeader(http.StatusAccepted)
	case conduct != ends:
		_, _ = w.Write(h.newEvent(w.Header(), answerType(n.name), c.order, answerOf(n.name, c.data)))
	}
}

// answerLate posts a step's answer to the given callback URL. It may post twice, or before the step has responded with 202.
func (h *History) answerLate(link string, c *call) {
	e := c.effect
	d := dice("late", e.step, e.order)
	h.Sleep(int(d%4) * 5)
	for range 1 + d/4%2 {
		status, text := h.insist(http.MethodPost, link, func(header http.Header) []byte {
			return h.newEvent(header, answerType(e.step), e.order, answerOf(e.step, e.data))
		})
		h.mu.Lock()
		if status == http.StatusAccepted {
			c.counted++
		}
		if status != http.StatusAccepted && status != http.StatusOK && !(status == http.StatusGone && h.orders[e.order].cancelled) {
			h.fault("the link of %v answers %d, %q", e, status, text)
		}
		h.mu.Unlock()
	}
}

// newEvent sets the headers of an event with a new ID, and returns its data.
func (h *History) newEvent(header http.Header, eventType, order, text string) []byte {
	for name, value := range map[string]string{
		"Ce-Specversion": "1.0", "Ce-Id": fmt.Sprint("made-up-", h.ids.Add(1)), "Ce-Source": "/model", "Ce-Type": eventType, "Ce-Order": order,
		"Content-Type": "application/json",
	} {
		header.Set(name, value)
	}
	if dice("large", order)%4 == 0 {
		text += strings.Repeat(" ", LargeBytes)
	}
	data, _ := json.Marshal(text) // marshalling a string cannot fail
	return data
}

// textOf converts an event's data to the interpreter's notation.
func textOf(data []byte) string {
	var text string
	if json.Unmarshal(data, &text) == nil {
		return strings.TrimRight(text, " ")
	}
	var whole struct {
		Parts []struct {
			Outcome string
			Event   struct {
				Data   json.RawMessage
				Base64 []byte `json:"data_base64"`
			}
		}
	}
	if json.Unmarshal(data, &whole) != nil {
		return fmt.Sprintf("unreadable %.80q", data)
	}
	parts := make([]result, len(whole.Parts))
	for i, p := range whole.Parts {
		if parts[i].outcome = p.Outcome; p.Outcome == arrived {
			parts[i].data = textOf(append(p.Event.Data, p.Event.Base64...))
		}
	}
	return join(parts).data
}
