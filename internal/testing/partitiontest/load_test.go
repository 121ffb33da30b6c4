//go:build linux

package partitiontest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// flowsYAML takes the URL of the steps. The step /flaky fails some first attempts, so that faults also meet waiting events.
const flowsYAML = `
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: plain}, spec: {
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {shortCircuit: Never}},
  steps: [{uri: "%[1]s/pass"}, {uri: "%[1]s/flaky", delivery: {retry: 50, backoffPolicy: linear, backoffDelay: PT1.5S}}]}}
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: ordered}, spec: {
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {ordering: PerKey, partitions: 2}},
  steps: [{uri: "%[1]s/flaky", delivery: {retry: 50, backoffPolicy: linear, backoffDelay: PT1.5S}}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: card, annotations: {sidestep.dev/repeatable: "false", sidestep.dev/address: "%[1]s"}}}
---
{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: once}, spec: {
  steps: [{ref: {apiVersion: v1, kind: Service, name: card}, uri: /charge}]}}
---
{document: {dsl: 1.0.3, namespace: default, name: workflow, version: 1.0.0},
  do: [{rest: {wait: PT1.5S}}, {end: {call: http, with: {method: post, endpoint: "%[1]s/end", body: "${ . }"}}}]}
`

var flowPaths = map[string]string{"plain": "plain-kn-sequence-0", "ordered": "ordered-kn-sequence-0", "once": "once-kn-sequence-0", "workflow": "workflow"}

const postInterval = 1500 * time.Millisecond

// sender posts the events of one key to one flow on one dispatcher. It never posts an event twice, so any repeat is Sidestep's.
type sender struct {
	key, flow  string
	dispatcher *machine

	// The ledger's mutex guards these fields.
	trying time.Time // the start of the first post since the last 202; zero between a 202 and the next post
	answer string
	owed   []*event  // accepted, and neither delivered nor dead
	newest time.Time // when the newest delivered event was posted
}

type event struct {
	id     string
	sender *sender
	posted time.Time
	due    time.Time // sender.trying at the 202, so that a refusal and a slow delivery add up
	calls  int

	accepted, settled bool
	reported          bool // the event outlasted its fault, and does not count against later faults
}

// ledger is the senders and steps of all flows. It reports a wrong order or a second charge at once.
type ledger struct {
	t       *testing.T
	senders []*sender

	mu      sync.Mutex
	events  map[string]*event
	excused *machine // a dispatcher that need not accept events for now
	dead    int
}

func (l *ledger) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *ledger) send(ctx context.Context, s *sender) {
	for n := 0; sleep.For(ctx, postInterval); n++ {
		e := &event{id: fmt.Sprint(s.key, ".", n), sender: s, posted: time.Now()}
		l.locked(func() {
			if l.events[e.id] = e; s.trying.IsZero() {
				s.trying = e.posted
			}
		})
		status, text := request(ctx, http.MethodPost, "http://"+s.dispatcher.name+":8080/default/"+flowPaths[s.flow], fmt.Sprintf(`{"id":%q}`, e.id),
			"Content-Type", "application/json", "Ce-Specversion", "1.0", "Ce-Type", "t", "Ce-Source", "s", "Ce-Id", e.id, "Ce-Partitionkey", s.key)
		l.locked(func() {
			if s.answer = fmt.Sprintf("%d %.300s", status, strings.TrimSpace(text)); status != http.StatusAccepted {
				return
			}
			e.accepted, e.due, s.trying = true, s.trying, time.Time{}
			if s.dispatcher == l.excused {
				e.due = time.Now()
			}
			if !e.settled {
				s.owed = append(s.owed, e)
			}
		})
	}
}

func (l *ledger) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	switch r.URL.Path {
	case "/pass":
		for _, name := range []string{"Content-Type", "Ce-Specversion", "Ce-Type", "Ce-Source", "Ce-Id"} {
			w.Header().Set(name, r.Header.Get(name))
		}
		_, _ = w.Write(body)
		return
	case "/charge":
		defer time.Sleep(postInterval / 2) // so that many faults begin during a call
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var data struct{ ID string }
	if json.Unmarshal(body, &data) != nil || l.events[data.ID] == nil {
		l.t.Errorf("%s nobody has posted %q", now(), body)
		return
	}
	e := l.events[data.ID]
	s := e.sender
	switch e.calls++; {
	case s.flow == "once" && e.calls > 1:
		l.t.Errorf("%s AT MOST ONCE: call %d for %s, from %s", now(), e.calls, e.id, r.RemoteAddr)
	case s.flow == "ordered" && len(s.owed) > 0 && s.owed[0].posted.Before(e.posted) && !s.owed[0].reported:
		l.t.Errorf("%s ORDER: %s came before %s, from %s", now(), e.id, s.owed[0].id, r.RemoteAddr)
	}
	if r.URL.Path == "/flaky" && e.calls == 1 && strings.HasSuffix(e.id, "1") {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	e.settle()
	s.newest = later(s.newest, e.posted)
}

func (e *event) settle() {
	e.settled = true
	e.sender.owed = slices.DeleteFunc(e.sender.owed, func(owed *event) bool { return owed == e })
}

// watchDeadLetters settles the events whose charge was cut off before it reached the step. No other flow may have dead letters.
func (l *ledger) watchDeadLetters(ctx context.Context, dispatcher *machine) {
	late := func(s *sender) bool {
		return s.flow == "once" && len(s.owed) > 0 && time.Since(s.owed[0].posted) > postInterval
	}
	for sleep.For(ctx, postInterval) {
		var needed bool
		if l.locked(func() { needed = slices.ContainsFunc(l.senders, late) }); !needed {
			continue
		}
		_, text := request(ctx, http.MethodGet, "http://"+dispatcher.name+":9090/api/v1/dead-letters?namespace=default&flow=once&limit=1000", "")
		for letters := json.NewDecoder(strings.NewReader(text)); ; {
			var letter struct{ ID, Why string }
			if letters.Decode(&letter) != nil {
				break
			}
			l.locked(func() {
				if e := l.events[letter.ID]; e != nil && !e.settled && strings.Contains(letter.Why, "outcome unknown") {
					e.settle()
					l.dead++
				}
			})
		}
	}
}

// excuse names the dispatcher that need not accept events, or nil. The refusals of the dispatcher before count from now on.
func (l *ledger) excuse(dispatcher *machine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.senders {
		if s.dispatcher == l.excused && !s.trying.IsZero() {
			s.trying = time.Now()
		}
	}
	l.excused = dispatcher
}

// wait is a sender's wait for a 202 or for a delivery.
type wait struct {
	since time.Time
	what  string
}

// waits returns the current waits, the longest first. All senders have had all their events delivered up to the returned time.
func (l *ledger) waits() (waits []wait, delivered time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	times := []time.Time{time.Now()}
	for _, s := range l.senders {
		if i := slices.IndexFunc(s.owed, func(e *event) bool { return !e.reported }); i >= 0 {
			waits = append(waits, wait{s.owed[i].due, fmt.Sprintf("%s and %d more are owed", s.owed[i].id, len(s.owed)-i-1)})
			times = append(times, s.owed[i].due)
		}
		if s.dispatcher == l.excused {
			continue
		}
		if times = append(times, s.newest); !s.trying.IsZero() {
			waits = append(waits, wait{s.trying, s.key + " last got " + s.answer})
		}
	}
	slices.SortFunc(waits, func(a, b wait) int { return a.since.Compare(b.since) })
	return waits, slices.MinFunc(times, time.Time.Compare)
}

// writeOff marks the events that are owed as reported, and returns their IDs.
func (l *ledger) writeOff() (ids []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.senders {
		for _, e := range s.owed {
			e.reported, ids = true, append(ids, e.id)
		}
	}
	return ids
}

// client waits longer than a dispatcher waits for its backend. It keeps no connections, which could lead to a replaced machine.
var client = &http.Client{Timeout: 12 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// request returns the answer's status and body, or 0 and the error. header alternates names and values.
func request(ctx context.Context, method, url, body string, header ...string) (int, string) {
	r, _ := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body)) // the URL is valid
	for field := range slices.Chunk(header, 2) {
		r.Header.Set(field[0], field[1])
	}
	answer, err := client.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	return answer.StatusCode, string(text)
}

func now() string { return time.Now().Format(time.TimeOnly) }

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
