package flowmodel

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// LargeBytes is the size of large events. A System can set its claim check threshold lower to exercise the payload store.
	LargeBytes = 2 << 10
	// answersWithin is how long a flow waits for a step's callback. It is longer than the total of all outages in a test.
	answersWithin = 10 * time.Minute
)

// System is the system under test, which runs the flows.
type System interface {
	// Apply replaces the flows, and returns once they accept events.
	Apply(yaml string)
	// Do sends a request to a dispatcher, ignoring the URL's host. An error means that no dispatcher is reachable.
	Do(*http.Request) (*http.Response, error)
	// Disturb kills, stops or disconnects a component, and returns once that component is back.
	Disturb(*rand.Rand)
	// Cancel cancels the runs of an event, and reports whether there were any. It returns once no further call can begin for them.
	Cancel(source, id string) bool
	// Redrive sends all dead letters again.
	Redrive()
	// Runs lists the unfinished runs, as an operator would.
	Runs() []Stay
}

// Stay describes an unfinished run: the step at which it waits, and why.
type Stay struct {
	ID, Step, Reason string
	DeadLetter       bool
	// ForParts is true if the run waits at a join for the other branches. AtTrigger is true if that join belongs to a Trigger.
	ForParts, AtTrigger bool
}

// Options configure a History.
type Options struct {
	Seed uint64
	// Server is the URL at which the System can reach History.ServeHTTP.
	Server string
	// Tick is the unit of all pauses, and Patience limits each wait for the System.
	Tick, Patience time.Duration
	// Simulated is true if the test runs in simulated time, where it can afford to let timeouts expire.
	Simulated bool
	// Recorded turns on run history for the flows. The System must then implement Recorder.
	Recorded bool
}

// History is one random test scenario: flows, the events ("orders") posted to them, and injected failures.
type History struct {
	Options
	random  *rand.Rand
	tree    *tree
	system  System
	busy    sync.WaitGroup // goroutines that post orders or late answers
	sending atomic.Int64   // number of goroutines in busy
	ids     atomic.Int64

	mu      sync.Mutex // guards the fields below
	orders  map[string]*order
	calls   map[string]*call // keyed by Idempotency-Key
	effects map[effect]int
	healed  bool // once set, steps accept the events that they refused earlier
	faults  []error
}

// order is an event that a sender posts.
type order struct {
	name, id, token    string
	posts              int  // number of POST attempts, successful or not
	cancelled, stopped bool // whether a cancellation has begun, and whether it has taken effect
}

// New generates a random History from o.Seed.
func New(o Options) *History {
	r := rand.New(rand.NewPCG(o.Seed, 0x666c6f77))
	return &History{
		Options: o, random: r, tree: newTree(r, fmt.Sprint("h", o.Seed)),
		orders: make(map[string]*order), calls: make(map[string]*call), effects: make(map[effect]int),
	}
}

// Sleep waits for some ticks.
func (h *History) Sleep(ticks int) { time.Sleep(time.Duration(ticks) * h.Tick) }

// send runs f in a goroutine that h.busy and h.sending track.
func (h *History) send(f func()) {
	h.sending.Add(1)
	h.busy.Go(func() {
		defer h.sending.Add(-1)
		f()
	})
}

// fault records a deviation from the model. The caller must hold h.mu.
func (h *History) fault(format string, args ...any) {
	h.faults = append(h.faults, fmt.Errorf(format, args...))
}

// Run plays the scenario on s, and returns an error that lists all deviations from the model.
func (h *History) Run(s System) error {
	h.system, h.tree.recorded = s, h.Recorded
	s.Apply(h.tree.yaml(h.Server))
	orders := h.drawOrders()
	for _, o := range orders {
		delay, again := h.random.IntN(20), h.random.IntN(24)
		h.send(func() { h.post(o, delay) })
		if again < 12 { // post half of the orders twice, sometimes simultaneously
			h.send(func() { h.post(o, delay+again/3*again) })
		}
	}
	for range h.random.IntN(7) {
		switch h.Sleep(h.random.IntN(12)); h.random.IntN(8) {
		case 0, 1, 3, 4:
			s.Apply(h.Edit(h.random))
		case 2:
			h.cancel(orders[0])
		default:
			s.Disturb(h.random)
		}
	}
	settled := h.settle()
	// On a slow machine, h.settle can miss an unfinished run and return early, because it does not see an atomic snapshot. So keep waiting
	// while expected step calls are missing.
	for end := time.Now().Add(h.Patience); !h.Simulated && settled == nil && h.lacksEffects(orders) && time.Now().Before(end); {
		h.Sleep(h.longestPause())
		settled = h.settle()
	}
	err := errors.Join(settled, h.compare(orders))
	if err == nil && h.Recorded {
		err = h.judgeRecords(orders)
	}
	if err != nil {
		return fmt.Errorf("history %d:\n%w\n%s", h.Seed, err, h.tree.yaml(h.Server))
	}
	return nil
}

// lacksEffects reports whether a step call that the model predicts has not happened yet. It ignores cancelled orders.
func (h *History) lacksEffects(orders []*order) bool {
	want := make(map[effect]int)
	for _, o := range orders {
		(&meaning{history: h, order: o.name, effects: want}).run(h.tree.root, o.name)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for e, n := range want {
		if h.effects[e] < n && !h.orders[e.order].cancelled {
			return true
		}
	}
	return false
}

// Namespaces returns the namespaces of the history's flows. They are unique to this history.
func (h *History) Namespaces() (all []string) {
	for _, n := range h.tree.nodes {
		all = append(all, n.namespace)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (h *History) drawOrders() (all []*order) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range 2 + h.random.IntN(3) {
		o := &order{name: fmt.Sprint("h", h.Seed, "-order-", i)}
		if o.id = o.name; i > 1 && !h.tree.deduplicate && h.tree.root.kind != broker && h.random.IntN(2) == 0 {
			o.id = all[1].id // imitate a sender that reuses an event ID for different data
		}
		if k := h.tree.root.kind; (k == sequence || k == joined) && h.random.IntN(2) == 0 {
			o.token = "the-token-of-order-" + o.name
		}
		all, h.orders[o.name] = append(all, o), o
	}
	return all
}

func (h *History) post(o *order, delay int) {
	h.Sleep(delay)
	status, text := h.insist(http.MethodPost, "http://dispatcher"+h.tree.entrance(), func(header http.Header) []byte {
		data := h.newEvent(header, "order", o.name, o.name)
		if header.Set("Ce-Id", o.id); o.token != "" {
			header.Set("Sidestep-Token", o.token)
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		o.posts++
		return data
	})
	if status != http.StatusAccepted && o.token == "" || status >= http.StatusBadRequest && status != http.StatusBadGateway && status != http.StatusGone {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.fault("the post of %s gets %d, %q", o.name, status, text)
	}
}

// insist retries a request until it gets a response other than 503.
func (h *History) insist(method, url string, fill func(http.Header) []byte) (status int, text string) {
	for deadline := time.Now().Add(h.Patience); time.Now().Before(deadline); h.Sleep(2) {
		header := http.Header{}
		r, err := http.NewRequest(method, url, bytes.NewReader(fill(header)))
		if err != nil {
			return 0, err.Error()
		}
		r.Header = header
		response, err := h.system.Do(r)
		if err != nil {
			continue
		}
		body, err := io.ReadAll(response.Body)
		if response.Body.Close(); err == nil && response.StatusCode != http.StatusServiceUnavailable {
			return response.StatusCode, string(body)
		}
	}
	return 0, "no dispatcher has answered"
}

// cancel cancels the runs of a test event. If the flow does not deduplicate, posting the event again can still start a new run.
func (h *History) cancel(o *order) {
	h.mu.Lock()
	before := o.cancelled
	o.cancelled = true
	h.mu.Unlock()
	found := h.system.Cancel("/model", o.id)
	h.Sleep(3) // let calls that are already in flight finish
	h.mu.Lock()
	defer h.mu.Unlock()
	o.cancelled = before || found
	o.stopped = o.cancelled && h.tree.deduplicate
}

// settle makes the steps stop refusing events, and redrives dead letters until that has no further effect.
func (h *History) settle() error {
	for last := -1; ; h.system.Redrive() {
		letters, err := h.awaitQuiet()
		h.mu.Lock()
		effects := 0
		for _, n := range h.effects {
			effects += n
		}
		h.healed = true
		h.mu.Unlock()
		if err != nil || len(letters) == 0 || effects == last {
			return err
		}
		last = effects
	}
}

// awaitQuiet waits until only dead letters remain, and returns them. It requires two quiet checks in a row, because one check can
// miss an event that is moving between logs.
func (h *History) awaitQuiet() (letters []Stay, _ error) {
	var waiting []Stay
	for deadline, pause, quiet := time.Now().Add(h.Patience), 2, 0; quiet < 2; pause = min(2*pause, h.longestPause()) {
		if time.Now().After(deadline) {
			return letters, fmt.Errorf("these runs stay: %v", waiting)
		}
		h.Sleep(pause)
		before := h.ids.Load()
		waiting, letters = h.left()
		if quiet++; len(waiting) > 0 || h.sending.Load() > 0 || h.ids.Load() != before {
			quiet = 0
		}
	}
	return letters, nil
}

// longestPause returns the maximum poll interval in ticks. With a simulated clock, waiting is free but polling is not, so the interval is
// longer.
func (h *History) longestPause() int {
	if h.Simulated {
		return 1024
	}
	return 16
}

// left returns the runs that still wait, and the dead letters. It omits those that are expected to stay:
//   - dead letters of cancelled orders
//   - runs that wait at a join for a nested flow that failed to return to its caller
//   - runs that wait at a Trigger's join for an event that was dead-lettered or cancelled
func (h *History) left() (waiting, letters []Stay) {
	all := h.system.Runs()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range all {
		hasLetter := func(other Stay) bool { return other.ID == s.ID && other.DeadLetter }
		couldNotReturn := func(other Stay) bool {
			return hasLetter(other) && strings.Contains(other.Reason, "has called this flow")
		}
		switch o := h.orders[s.ID]; {
		case o == nil: // the run belongs to another History
		case s.DeadLetter && o.cancelled:
		case s.DeadLetter:
			letters = append(letters, s)
		case s.ForParts && slices.ContainsFunc(all, couldNotReturn):
		case !s.AtTrigger || !o.cancelled && !slices.ContainsFunc(all, hasLetter):
			waiting = append(waiting, s)
		}
	}
	return waiting, letters
}

// compare checks that the actual step calls and flow results match those that the reference interpreter predicts.
func (h *History) compare(orders []*order) error {
	h.busy.Wait()
	want, answers, mayStay := make(map[effect]int), make(map[*order]result), false
	for _, o := range orders {
		m := meaning{history: h, order: o.name, effects: want}
		answers[o] = m.run(h.tree.root, o.name)
		mayStay = mayStay || m.letters
	}
	var faults []error
	for _, o := range orders {
		faults = append(faults, h.compareAnswer(o, answers[o]))
	}
	if _, letters := h.left(); len(letters) > 0 && !mayStay {
		faults = append(faults, fmt.Errorf("these dead letters stay: %v", letters))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	all := maps.Clone(want)
	maps.Copy(all, h.effects)
	for e := range all {
		if h.tree.extras[e.step] != nil && h.effects[e] == 1 {
			// This pass-through step exists in only some versions of the flow. The model cannot know which version the event followed, so
			// one call is allowed.
			continue
		}
		if got, o := h.effects[e], h.orders[e.order]; got > want[e] || got < want[e] && !o.cancelled {
			h.fault("%v has happened %d times, want %d", e, got, want[e])
		}
	}
	for key, c := range h.calls {
		if h.tree.waitsDiffer() && c.counted <= len(c.links) {
			continue // a link is derived from the wait before it, so copies that have passed different waits have a link each
		}
		if o := h.orders[c.order]; c.counted > 1 && (h.tree.deduplicate || c.counted > o.posts) {
			h.fault("%d answers have counted for %v, with the key %s", c.counted, c.effect, key)
		}
	}
	slices.SortFunc(h.faults, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errors.Join(append(faults, h.faults...)...)
}

func (h *History) compareAnswer(o *order, want result) error {
	if o.token == "" {
		return nil
	}
	fetch := func() (int, string) {
		return h.insist(http.MethodGet, "http://dispatcher/answers/"+h.tree.root.namespace+"/"+o.token, func(http.Header) []byte { return nil })
	}
	// An answer that met an outage of the payload store is stored a few seconds later. Its run has ended, so awaitQuiet does not wait for it.
	status, text := fetch()
	for deadline := time.Now().Add(10 * time.Second); status == http.StatusAccepted && time.Now().Before(deadline); {
		h.Sleep(2)
		status, text = fetch()
	}
	switch {
	case status == http.StatusOK && want == result{arrived, textOf([]byte(text))}:
	case status == http.StatusNoContent && want.outcome == empty:
	case status == http.StatusGone && o.cancelled:
	default:
		return fmt.Errorf("the caller of %s gets %d, %.300q; want %v", o.name, status, text, want)
	}
	return nil
}
