package workflowtest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// These limits stop a case that polls forever. They also bound memory, since a case keeps all its requests until it ends.
const (
	maxTurns = 200_000
	maxRuns  = 1_000 // concurrent runs
	maxSent  = 256 << 20
)

// world simulates the environment of one test case: the clock, the servers and the Broker.
type world struct {
	suite *suite
	*testfile.Case

	now    time.Time
	agenda []appointment // sorted by time
	turns  int
	runs   []*run // runs that have not ended
	early  []heardEvent

	requests map[string][]testfile.Request // keyed by task path
	emitted  []any
	sent     int // total bytes of requests and emitted events
	timeline timeline
	verdict
}

type appointment struct {
	at time.Time
	// outside is true if this appointment delivers an event or a callback. It then runs after other appointments for the same instant, so
	// that a task that starts waiting at that instant gets the message.
	outside bool
	do      func()
}

// heardEvent is an event that matched the filter of a listen task in the workflow "by".
type heardEvent struct {
	by *definition
	workflow.Mail
}

func newWorld(s *suite, c *testfile.Case) *world {
	if c.Start.IsZero() {
		c.Start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	c.Start = c.Start.UTC().Truncate(time.Millisecond)
	return &world{suite: s, Case: c, now: c.Start, requests: map[string][]testfile.Request{}}
}

func (w *world) clock() time.Time { return w.now }

func (w *world) elapsed() testfile.Duration { return testfile.Duration(w.now.Sub(w.Start)) }

func (w *world) note(task, format string, args ...any) {
	w.timeline.add(timelineEntry{w.elapsed(), task, fmt.Sprintf(format, args...)})
}

func (w *world) after(d time.Duration, do func()) { w.plan(appointment{at: w.now.Add(d), do: do}) }

func (w *world) plan(a appointment) {
	w.agenda = slices.Insert(w.agenda, sort.Search(len(w.agenda), func(i int) bool {
		other := w.agenda[i]
		return other.at.After(a.at) || other.at.Equal(a.at) && other.outside && !a.outside
	}), a)
}

// play runs the test case and checks its expectations.
func (w *world) play(ctx context.Context) {
	if w.checkTasks(); w.failures != nil {
		return
	}
	for i, e := range w.Events {
		w.plan(appointment{at: w.now.Add(time.Duration(e.After)), outside: true, do: func() {
			w.publish("", "", message(strconv.Itoa(i+1), e.Type, e.Attributes, e.Data))
		}})
	}
	id := cmp.Or(w.ID, "test")
	tested := w.start(w.suite.tested, "", id, w.input(id), func(workflow.Step) {})
	for len(w.runs) > 0 && w.failures == nil && ctx.Err() == nil {
		w.turns++
		switch due := slices.IndexFunc(w.runs, func(r *run) bool { return r.due }); {
		case w.turns > maxTurns || len(w.runs) > maxRuns || w.sent > maxSent:
			w.fail("the case was stopped after %v, as it does not seem to end: give the answer that ends its loop, or stopAfter", w.elapsed())
		case due >= 0:
			w.runs[due].advance(ctx)
		case w.StopAfter != nil && w.agenda[0].at.Sub(w.Start) > time.Duration(*w.StopAfter):
			w.now, w.runs = w.Start.Add(time.Duration(*w.StopAfter)), nil
		default: // skip to the next appointment; there always is one, because every waiting run has a wake-up time
			next := w.agenda[0]
			w.now, w.agenda = next.at, w.agenda[1:]
			next.do()
		}
	}
	if w.failures == nil {
		w.check(tested)
	}
}

// input returns the event that starts the run. If the workflow takes a file as input, a string is used as the file's content.
func (w *world) input(id string) workflow.Message {
	m := message(id, workflow.InputType, w.Attributes, w.Input)
	if w.Headers != nil {
		m.Attributes[workflow.HeadersAttribute] = string(testfile.JSON(lowerKeys(w.Headers)))
	}
	if w.suite.tested.channel.KeepsInput && len(w.Input) > 0 {
		file := response(testfile.Answer{Body: w.Input})
		m.Data, m.ContentType = file.Data, cmp.Or(w.Attributes["datacontenttype"], file.ContentType)
		m.Attributes["datacontenttype"] = m.ContentType
	}
	return m
}

// message returns an event with JSON as its data.
func message(id, eventType string, attributes map[string]string, data []byte) workflow.Message {
	const contentType = "application/json"
	usual := map[string]string{"specversion": "1.0", "id": id, "source": "/test", "type": eventType, "datacontenttype": contentType}
	return workflow.Message{ContentType: contentType, Data: data, Attributes: merged(usual, attributes)}
}

// publish delivers an event to the runs that listen on broker. An empty broker matches every Broker.
func (w *world) publish(task, broker string, m workflow.Message) {
	var heard, kept bool
	w.early = slices.DeleteFunc(w.early, func(e heardEvent) bool { return w.now.Sub(e.At) > workflow.EarlyEvent })
	for _, d := range w.suite.workflows {
		if broker != "" && d.Broker != broker {
			continue
		}
		for _, f := range d.program.Filters {
			for _, name := range f.Names(m, w.clock, nil, nil) {
				e := heardEvent{d, workflow.Mail{For: name, At: w.now, Event: workflow.EventName(m.Attributes["source"], m.Attributes["id"]), Message: m}}
				taken := false
				for _, r := range w.runs {
					taken = r.offer(e) || taken
				}
				if heard = heard || taken; !taken && f.Correlates() {
					w.early, kept = append(w.early, e), true
				}
			}
		}
	}
	switch eventType := m.Attributes["type"]; {
	case task != "":
		w.note(task, "emits %s", eventType)
	case heard:
		w.note("", "the event %s is heard", eventType)
	case kept:
		w.note("", "the event %s comes, and no task waits for it with this correlation: it is kept for %v", eventType, testfile.Duration(workflow.EarlyEvent))
	default:
		w.note("", "the event %s comes, and no task listens for it", eventType)
	}
}

// record saves a task's request, to be checked against the expectations later.
func (w *world) record(task string, r *workflow.Request) {
	query, header := map[string]*string{}, map[string]*string{}
	for name, value := range r.Header {
		header[name] = &value
	}
	for name, values := range r.URL.Query() {
		query[name] = new(strings.Join(values, ","))
	}
	body := contentOf(workflow.Message{ContentType: r.Header["content-type"], Data: r.Body})
	w.sent += len(body) + len(r.URL.RawQuery)
	w.requests[task] = append(w.requests[task], testfile.Request{
		After: new(w.elapsed()), Method: r.Method, URL: r.URL.String(), Path: r.URL.EscapedPath(), Query: query, Headers: header, Body: body,
	})
}

func contentOf(m workflow.Message) json.RawMessage {
	data, err := m.Content()
	if err != nil {
		data = string(m.Data)
	}
	return testfile.JSON(data)
}

// answer returns the first unused mock answer that matches the task's latest request.
func (w *world) answer(task string) testfile.Answer {
	answers, given := w.Calls[task]
	n := len(w.requests[task])
	r := w.requests[task][n-1]
	switch i := slices.IndexFunc(answers.List, func(a testfile.Answer) bool { return a.To == nil || fits(r, *a.To) }); {
	case !given:
		w.fail("calls has no answer for %s, which sends %s %s: add one, such as %[1]s: {body: {}}", task, r.Method, r.URL)
	case len(answers.List) == 0:
		w.fail("calls has no answer for call %d of %s: add one to its list, or give one answer for all calls, without [ ]", n, task)
	case i < 0:
		w.fail("calls has no answer for %s whose field to fits %s %s with %s", task, r.Method, r.URL, brief(r.Body))
	case answers.Always:
		return answers.List[0]
	default:
		// Remove the used answer from a copy of the list, because other cases may share the original.
		w.Calls[task] = testfile.Answers{List: slices.Concat(answers.List[:i], answers.List[i+1:])}
		return answers.List[i]
	}
	return testfile.Answer{}
}

// response converts a mock answer to the Outcome that a real server would produce.
func response(a testfile.Answer) workflow.Outcome {
	o := workflow.Outcome{Status: cmp.Or(a.Status, http.StatusOK), Header: lowerKeys(a.Headers), TimedOut: a.NoAnswer == testfile.Timeout}
	var text string
	switch {
	case a.NoAnswer == testfile.Refused:
		o.Err = egress.ErrDial
	case a.NoAnswer == testfile.Closed:
		o.Err = fmt.Errorf("%w: %w", egress.ErrHungUp, io.EOF)
	case a.Later != nil:
		o.Status = http.StatusAccepted
	case a.Base64 != nil:
		o.ContentType, o.Data = "application/octet-stream", a.Base64
	case a.Body == nil:
	case a.Body[0] == '"' && json.Unmarshal(a.Body, &text) == nil:
		o.ContentType, o.Data = "text/plain", []byte(text)
	default:
		o.ContentType, o.Data = "application/json", a.Body
	}
	if o.ContentType = cmp.Or(o.Header["content-type"], o.ContentType); o.ContentType != "" {
		o.Header["content-type"] = o.ContentType
	}
	return o
}

func lowerKeys[V any](m map[string]V) map[string]V {
	lower := map[string]V{}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		lower[strings.ToLower(name)] = m[name]
	}
	return lower
}

func (w *world) secret(_ context.Context, _, name string) (map[string]string, error) {
	keys, given := lowerKeys(w.Secrets)[name]
	if !given {
		w.fail("secrets has no %s: add its keys, such as secrets: {%[1]s: {token: test-token}}", name)
	}
	if keys == nil {
		return nil, errors.New("the case says so")
	}
	return keys, nil
}

func (w *world) document(e *workflow.Effect, u *url.URL) (text []byte) {
	path, given := w.suite.Documents[u.String()]
	if !given {
		w.fail("documents lacks the OpenAPI document of %s: name a copy of it, such as documents: {'%s': openapi.yaml}", e.Task, u)
		return nil
	}
	f, err := os.Open(w.suite.beside(path))
	if err == nil {
		defer f.Close()
		if text, err = io.ReadAll(io.LimitReader(f, workflow.MaxData+1)); len(text) > workflow.MaxData {
			err = workflow.TooLarge(path)
		}
	}
	if err != nil {
		w.fail("documents: %v", err)
	}
	return text
}
