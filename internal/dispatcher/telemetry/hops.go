package telemetry

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Hops streams each hop (delivery attempt) to watching HTTP clients as a JSON line. Without watchers, a hop costs one atomic
// load. A watcher that cannot keep up misses hops, and the stream reports how many.
type Hops struct {
	watching atomic.Int32
	slots    budget.Usage
	mu       sync.Mutex
	watchers map[*watcher]struct{}
}

// hopBacklog limits the hops buffered for one watcher, and maxWatchers limits the number of watchers.
const (
	hopBacklog  = 4096
	maxWatchers = 16
)

// writeTimeout is how long a watcher may take to read a line.
const writeTimeout = 30 * time.Second

type watcher struct {
	namespace string // the namespace to watch; "" for all
	lines     chan adminapi.Hop
	missed    atomic.Int64
}

// lineOf converts a hop to the admin API's type.
func lineOf(h *channel.Hop) adminapi.Hop {
	l := adminapi.Hop{
		Start: h.Start, Took: h.Took, Pause: h.Pause, ColdStart: h.ColdStart, Queued: h.Result.Queued(),
		ID: h.Event.ID, Source: h.Event.Source, Type: h.Event.Type, Trace: traceID(h.Event), Bytes: h.Event.Size(), Reference: h.Reference,
		Leg: h.Leg.String(), Travel: h.Travel.String(),
		Namespace: h.Channel.Namespace, Channel: h.Channel.Name, Subscription: h.Subscription.Name, Step: h.Subscription.StepName(),
		Task: h.Task, Began: begunOf(h.Began), Dest: h.Dest, Attempt: h.Result.Attempts, Status: h.Result.Status,
		Pod: cmp.Or(h.Pod, h.Result.Pod), Spilled: h.Spilled.String(), Final: h.Final, For: wholeNames(h.For), Ending: string(h.Halt),
	}
	nameRun(&l, h.Subscription, h.Event)
	// The flow was edited, so the event skipped a step or ended early. No call was made, and we show that as a success. Replace the step's
	// name too, because the subscription may now call an unrelated step.
	switch h.Halt {
	case flow.StepLeftOut:
		l.Step, l.Status = adminapi.RemovedStep, http.StatusOK
		return l
	case flow.WayEnded:
		l.Step, l.Status = "end of the flow", http.StatusOK
		return l
	}
	l.Late = h.Late || h.Leg == channel.ToStep && h.Result.Status == http.StatusAccepted && h.Subscription.AnswersWithin > 0
	if h.Stores || h.Halt == flow.RunSleeps {
		l.Due = dueOf(h.Event)
	}
	if h.Leg == channel.ToDeadLetter { // a dead letter carries the failure's details in an attribute
		why, _ := base64.StdEncoding.DecodeString(h.Event.Get("knativeerrordata"))
		l.Answer = answerOf(why)
	}
	if h.Result.Err != nil {
		l.Error, l.Abandoned = h.Result.Err.Error(), errors.Is(h.Result.Err, flow.ErrAbandoned)
	}
	if h.Result.Err != nil || h.Halt == flow.RunFaulted {
		l.Answer = answerOf(h.Result.Body)
	}
	if r := h.Result.Reply; r != nil {
		l.Answered, l.Onward = true, h.Leg == channel.ToStep && h.Subscription.Reply != nil
		if r.ID != l.ID || r.Source != l.Source {
			l.AnswerID, l.AnswerSource = r.ID, r.Source
		}
	}
	return l
}

// nameRun sets h.WorkflowID, h.Inner and h.Scope. If an event other than e started the run, it also sets h.RunID and h.RunSource to that
// event's id and source.
func nameRun(h *adminapi.Hop, s *channel.Subscription, e *event.Event) {
	of := flow.ContextIn(e)
	run := &of.Run
	if h.Inner = of.Caller.Workflow; h.Inner {
		h.Scope = history.ShortScope(run.Scope)
	}
	if h.WorkflowID = s.WorkflowID(*run); run.ID != e.ID || run.Source != e.Source {
		h.RunID, h.RunSource = run.ID, run.Source
	}
}

// dueOf returns the scheduled delivery time of an event, or nil if the event is not delayed.
func dueOf(e *event.Event) *time.Time {
	if at := e.DeliverAt(); !at.IsZero() {
		return &at
	}
	return nil
}

// maxAnswer is how many bytes of a failing step's answer are reported.
const maxAnswer = 200

// answerOf returns the beginning of a failing step's answer, cut between letters.
func answerOf(body []byte) string {
	return cutAt(string(body[:min(len(body), maxAnswer+1)]), maxAnswer)
}

// hop sends a hop to all watchers.
func (s *Hops) hop(h *channel.Hop) {
	if s.watching.Load() == 0 {
		return
	}
	l := lineOf(h)
	l.Why = adminapi.Why(l.Status, l.Error, l.Answer)
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.watchers {
		if w.namespace != "" && w.namespace != l.Namespace {
			continue
		}
		select {
		case w.lines <- l:
		default:
			w.missed.Add(1)
		}
	}
}

func (s *Hops) add(w *watcher) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.slots.Take(w.namespace, 1, maxWatchers) {
		return false
	}
	if s.watchers == nil {
		s.watchers = make(map[*watcher]struct{})
	}
	s.watchers[w] = struct{}{}
	s.watching.Add(1)
	return true
}

func (s *Hops) remove(w *watcher) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watchers, w)
	s.slots.Add(w.namespace, -1)
	s.watching.Add(-1)
}

// ServeHTTP streams hops until the client disconnects.
func (s *Hops) ServeHTTP(rw http.ResponseWriter, r *http.Request) { s.Serve(rw, r, "") }

// Serve is like ServeHTTP, but streams only the hops of one namespace, unless namespace is "".
func (s *Hops) Serve(rw http.ResponseWriter, r *http.Request, namespace string) {
	w := &watcher{namespace: namespace, lines: make(chan adminapi.Hop, hopBacklog)}
	if !s.add(w) {
		http.Error(rw, "too many watchers", http.StatusServiceUnavailable)
		return
	}
	defer s.remove(w)
	rw.Header().Set("Content-Type", "application/jsonl")
	rw.WriteHeader(http.StatusOK)
	out := http.NewResponseController(rw)
	if out.Flush() != nil {
		return
	}
	enc := json.NewEncoder(rw)
	for {
		select {
		case <-r.Context().Done():
			return
		case l := <-w.lines:
			l.Missed = w.missed.Swap(0)
			// Set a deadline, so that a client that stops reading does not count against maxWatchers forever.
			if out.SetWriteDeadline(time.Now().Add(writeTimeout)) != nil {
				return
			}
			if enc.Encode(l) != nil {
				return
			}
			if len(w.lines) == 0 && out.Flush() != nil {
				return
			}
		}
	}
}
