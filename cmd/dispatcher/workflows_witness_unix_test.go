//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// witness serves and checks all workflow calls. Each answer is a unique number, and each request lists the earlier answers on
// which it depends. The witness can thus tell which results a run has acted on.
type witness struct {
	ctx context.Context
	// answerLate posts an answer to a link.
	answerLate func(link string, answer []byte)

	mu       sync.Mutex
	answered []*witnessedTask // indexed by answer number
	runs     map[string]*witnessedRun
	bodies   map[string][]byte // keyed by idempotency key
	open     map[string]bool   // accepted runs without an outcome
	ended    int               // number of runs with an outcome
	faults   []string
	// The number of calls repeated after an answer, and the number of repeats made by a process that was frozen and then resumed.
	repeats, stale int
}

type witnessedRun struct {
	tasks   map[string]*witnessedTask
	outcome []byte
	// woken is the set of finished calls that were repeated after a suspended process resumed. It is nil until a process resumes.
	woken map[*witnessedTask]bool
}

type witnessedTask struct {
	name    string
	answers int
	cited   int // the answer that the run acted on, or 0
}

// testimony is the body of a call, an event or an output.
type testimony struct {
	Run, Task string
	After     []int
}

func newWitness(ctx context.Context) *witness {
	return &witness{ctx: ctx, answered: []*witnessedTask{nil}, runs: map[string]*witnessedRun{}, bodies: map[string][]byte{}, open: map[string]bool{}}
}

func (w *witness) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the dispatcher was killed
	}
	if r.URL.Path == "/event" {
		w.event(r.Header.Get("Ce-Id"), body)
		return
	}
	fails := r.URL.Path == "/flaky" && rand.IntN(3) == 0
	answer := fmt.Append(nil, w.call(r.Header.Get("Idempotency-Key"), body, fails))
	sleep.For(w.ctx, rand.N(20*time.Millisecond))
	switch link := r.Header.Get("Sidestep-Answer-Link"); {
	case fails:
		out.WriteHeader(http.StatusServiceUnavailable)
	case link != "":
		go w.answerLate(link, answer)
		out.WriteHeader(http.StatusAccepted)
	default:
		out.Header().Set("Content-Type", "application/json")
		_, _ = out.Write(answer)
	}
}

func (w *witness) faultf(format string, v ...any) {
	w.faults = append(w.faults, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, v...))
}

func (w *witness) run(name string) *witnessedRun {
	if w.runs[name] == nil {
		w.runs[name] = &witnessedRun{tasks: map[string]*witnessedTask{}}
	}
	return w.runs[name]
}

// hear parses a request body. It checks that an idempotency key always has the same body, and a run uses one result per task.
func (w *witness) hear(key string, body []byte) (said testimony) {
	if json.Unmarshal(body, &said) != nil || key == "" || said.Run == "" ||
		slices.ContainsFunc(said.After, func(n int) bool { return n < 1 || n >= len(w.answered) }) {
		w.faultf("no run should send this, with the key %q: %.300s", key, body)
		return testimony{}
	}
	if first := w.bodies[key]; first != nil && !bytes.Equal(first, body) {
		w.faultf("two bodies for one key: %s and %s", first, body)
	}
	w.bodies[key] = body
	for _, n := range said.After {
		task := w.answered[n]
		if task.cited != 0 && task.cited != n {
			w.faultf("two ways: %s has acted on the answers %d and %d of %s", said.Run, task.cited, n, task.name)
		}
		task.cited = n
	}
	return said
}

// call records and checks a workflow's call, and returns the number to respond with.
func (w *witness) call(key string, body []byte, fails bool) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	isRepeat := w.bodies[key] != nil
	said := w.hear(key, body)
	run := w.run(said.Run)
	if run.tasks[said.Task] == nil {
		run.tasks[said.Task] = &witnessedTask{name: said.Task}
	} else if !isRepeat && said.Task != "try" { // the task "try" is exempt, because each of its retries has a new key
		w.faultf("two keys for one call: %s", body)
	}
	task := run.tasks[said.Task]
	switch {
	case task.cited == 0:
	case run.woken == nil || !isRepeat:
		w.faultf("a finished call is made again: %s", body)
	case run.woken[task] || slices.ContainsFunc(said.After, func(n int) bool { return run.woken[w.answered[n]] }):
		w.faultf("a woken process goes on after its one call: %s", body)
	default:
		run.woken[task] = true
		w.stale++
	}
	if fails {
		return 0
	}
	if task.answers++; task.answers > 1 {
		w.repeats++
	}
	w.answered = append(w.answered, task)
	return len(w.answered) - 1
}

// event checks an emitted event or an output. Both may be delivered twice.
func (w *witness) event(id string, body []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if said := w.hear("event "+id, body); said.Task == "output" {
		run := w.run(said.Run)
		if run.outcome == nil {
			w.ended++
		} else if !bytes.Equal(run.outcome, body) {
			w.faultf("two outcomes: %s and %s", run.outcome, body)
		}
		run.outcome = body
		delete(w.open, said.Run)
	}
}

func (w *witness) accepted(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.run(name).outcome == nil {
		w.open[name] = true
	}
}

// look calls f with w.mu held.
func look[T any](w *witness, f func() T) T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return f()
}
