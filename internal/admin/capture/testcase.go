package capture

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// ErrNoHistoryData means that history did not record the run's data. It is the most common reason why a capture fails.
var ErrNoHistoryData = errors.New("history has no data of it: for later runs, set sidestep.dev/channel: {history: {data: true}} in document.metadata")

// caseBuilder builds a test case from the history of a workflow run.
type caseBuilder struct {
	testfile.Case
	run   *adminapi.RecordedRun
	calls map[string][]*recordedCall // keyed by task path
	begun map[string]int             // for each task, the number of calls that it made before its latest start
	waits []string                   // the tasks at which the run is waiting
	dead  time.Duration              // time spent as a dead letter, which the test case skips

	doubts []string
	err    error
}

// recordedCall is one call attempt. If the target responded with 202 and posted its real answer afterwards, late is that answer.
type recordedCall struct {
	*history.Step
	late *history.Step
}

// CaseOf builds a test case that replays a run's inputs and expects its outputs. It also returns warnings about why the test might fail.
func CaseOf(run *adminapi.RecordedRun) (_ *testfile.Case, doubts []string, _ error) {
	switch {
	case !run.HasData:
		return nil, nil, ErrNoHistoryData
	case run.Omitted > 0:
		return nil, nil, errors.New("it is so long that history tells only its beginning and its end")
	}
	b := &caseBuilder{run: run, calls: map[string][]*recordedCall{}, begun: map[string]int{}}
	b.Name, b.Env, b.Secrets = run.ID, run.Env, run.Secrets
	b.readEntries()
	b.Calls, b.Expect.Calls = map[string]testfile.Answers{}, map[string]testfile.Calls{}
	for _, task := range slices.Sorted(maps.Keys(b.calls)) {
		b.addAnswers(task)
	}
	if slices.ContainsFunc(run.Tasks, func(t adminapi.Task) bool { return t.Calls == "openapi" }) {
		b.doubt("history has no OpenAPI documents: name copies of them under documents")
	}
	return &b.Case, b.doubts, b.err
}

func (b *caseBuilder) doubt(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(b.doubts, text) {
		b.doubts = append(b.doubts, text)
	}
}

func (b *caseBuilder) readEntries() {
	var input, output *history.Data
	var failure *history.Error
	var died, last time.Time
	for i := range b.run.Entries {
		e := &b.run.Entries[i]
		if input == nil || input.Cut { // keep looking: for a large input, the first entry records only the size
			input = cmp.Or(e.Input, input)
		}
		b.ID, output = cmp.Or(b.ID, e.WorkflowID), cmp.Or(e.Output, output)
		for k := range e.Steps {
			step := &e.Steps[k]
			if step.Kind == history.Redriven && !died.IsZero() && failure != nil {
				b.forgetFailure(failure.Task)
				b.dead, died = b.dead+step.At.Sub(died), time.Time{}
			}
			if b.readStep(step) && step.At.Add(step.Took).After(last) {
				last = step.At.Add(step.Took)
			}
		}
		if e.Error != nil && died.IsZero() {
			failure, died = e.Error, e.Ended
		}
	}
	if input == nil {
		b.err = errors.New("history lacks its input")
		return
	}
	if b.Input = b.content(input, "the input"); input.Attributes["type"] != workflow.InputType {
		b.Attributes = attributesOf(input)
	}
	_ = json.Unmarshal([]byte(input.Attributes[workflow.HeadersAttribute]), &b.Headers) // ignore the error: only a run started by a webhook has headers
	switch status := b.run.Status; {
	case status == history.Completed:
		b.Expect.Output = b.content(output, "the output")
	case failure != nil && (status == history.Dead || status == history.Faulted):
		b.Expect.Error = &testfile.Error{Type: failure.Type, Status: failure.Status, Title: failure.Title, Task: failure.Task}
	default:
		b.StopAfter, b.Expect.Waiting = new(b.since(last)), append([]string{}, b.waits...)
	}
}

// forgetFailure drops the recorded calls that a redrive repeated, after the run had failed at the given task. The test then runs as if the
// failure had never happened.
func (b *caseBuilder) forgetFailure(failed string) {
	b.doubt("the run was redriven: the case leaves out the failure before that")
	if calls := b.calls[failed]; b.inParallelLoop(failed) { // drop only unsuccessful calls; finished iterations do not rerun
		b.calls[failed] = slices.DeleteFunc(calls, func(c *recordedCall) bool { return c.Error != nil || c.Abandoned })
	} else {
		b.calls[failed] = calls[:min(b.begun[failed], len(calls))]
	}
	for task, calls := range b.calls {
		if n := len(calls); n > 0 && calls[n-1].Abandoned {
			b.calls[task] = calls[:n-1]
		}
	}
}

// readStep adds a history step to the case. It returns false for kinds that the case ignores, such as a redrive.
func (b *caseBuilder) readStep(step *history.Step) bool {
	switch calls := b.calls[step.Task]; step.Kind {
	case history.Wait:
		if !slices.Contains(b.waits, step.Task) {
			b.waits = append(b.waits, step.Task)
		}
		return true
	case history.Task:
		if b.begun[step.Task] = len(calls); b.Start.IsZero() {
			b.Start = step.At.UTC().Truncate(time.Millisecond)
		}
	case history.Call:
		b.calls[step.Task] = append(calls, &recordedCall{Step: step})
	case history.Answer:
		open := slices.DeleteFunc(slices.Clone(calls), func(c *recordedCall) bool { return c.Status != http.StatusAccepted || c.late != nil })
		if len(open) > 1 && b.inParallelLoop(step.Task) {
			b.doubt("history does not say which round of %s got which late answer", step.Task)
		}
		if len(open) > 0 {
			open[len(open)-1].late = step
		}
	case history.Failed:
		b.doubt("an expression of %s has failed, and the run went on without that branch: %s", step.Task, cmp.Or(step.Error, new(history.Error)).Detail)
		if !slices.Contains(b.Expect.MayLose, step.Task) {
			b.Expect.MayLose = append(b.Expect.MayLose, step.Task)
		}
	case history.Heard:
		e := testfile.Event{After: b.since(step.At), Attributes: attributesOf(step.Output), Data: b.content(step.Output, "the event for "+step.Task)}
		e.Type = e.Attributes["type"]
		delete(e.Attributes, "type")
		b.Events = append(b.Events, e)
	default:
		return false
	}
	b.waits = nil
	return true
}

// since returns the time from the run's start to t, without any time spent as a dead letter. It rounds up, while call durations are rounded
// down. Otherwise a test might send an event just before the run is ready for it.
func (b *caseBuilder) since(t time.Time) testfile.Duration {
	return rounded(t.Sub(b.Start) - b.dead + time.Millisecond)
}

func rounded(d time.Duration) testfile.Duration {
	return testfile.Duration(max(0, d).Truncate(time.Millisecond))
}

func (b *caseBuilder) inParallelLoop(task string) bool {
	return slices.ContainsFunc(b.run.Tasks, func(t adminapi.Task) bool { return t.Parallel > 1 && strings.HasPrefix(task, t.Path+"/") })
}

func (b *caseBuilder) addAnswers(task string) {
	calls := b.calls[task]
	slices.SortStableFunc(calls, func(x, y *recordedCall) int { return x.At.Compare(y.At) })
	var answers []testfile.Answer
	var expected testfile.Calls
	for _, c := range calls {
		var a testfile.Answer
		switch {
		case c.Method == "" && !strings.Contains(c.Target, "://"):
			a = b.answerOfFlow(c)
		case c.Status == 0 && c.Error != nil && strings.Contains(c.Error.Type, "://"):
			b.doubt("%s has failed without an answer that a case could give: %s", task, cmp.Or(c.Error.Detail, c.Error.Title))
			continue
		default:
			a = b.answerOfServer(c)
		}
		if request := b.requestOf(c); b.inParallelLoop(task) {
			a.To, expected.Times = &request, new(len(answers)+1)
			if Hidden(c.Target) && request.Body == nil {
				b.doubt("history masks the paths of %s, so its rounds get their answers in the order of their calls", task)
			}
		} else {
			expected.Requests = append(expected.Requests, request)
		}
		answers = append(answers, a)
	}
	// The last recorded call scheduled a retry that never happened. Retry delays are shorter in a test, so there it may happen. Add a mock
	// answer for it: a timeout.
	if n := len(calls); n > 0 && calls[n-1].Pause > 0 {
		answers = append(answers, testfile.Answer{NoAnswer: testfile.Timeout})
	} else if answers != nil && !slices.ContainsFunc(calls, func(c *recordedCall) bool { return c.Abandoned }) { // do not check the calls if any was cancelled, as the test may never start that call
		b.Expect.Calls[task] = expected
	}
	if answers != nil {
		b.Calls[task] = testfile.Answers{List: answers}
	}
}

// requestOf returns what a test should expect of a recorded request. It omits what may differ in a test, such as timestamps.
func (b *caseBuilder) requestOf(c *recordedCall) (r testfile.Request) {
	isPlain := slices.ContainsFunc(b.run.Tasks, func(t adminapi.Task) bool { return t.Path == c.Task && t.Calls == "http" })
	if u, err := url.Parse(c.Target); err == nil && isPlain && !strings.Contains(u.Path, "***") && !Hidden(u.Path) {
		r.Path = u.EscapedPath()
	}
	if d := c.Input; d != nil && !d.Cut && len(d.Body) > 0 && !strings.HasPrefix(d.ContentType, "multipart/") {
		if data, err := (&workflow.Message{ContentType: d.ContentType, Data: d.Body}).Content(); err == nil && !b.dropTimes(data) {
			r.Body = testfile.JSON(data)
		}
	}
	return r
}

// dropTimes deletes the object fields that hold a time between the run's start and end. Such values probably came from the clock, and would
// differ in a test. If data itself is such a time, or an array with one, there is no field to delete, and dropTimes returns true.
func (b *caseBuilder) dropTimes(data any) (left bool) {
	within := func(t time.Time) bool {
		return t.After(b.Start.Add(-time.Second)) && t.Before(b.run.Updated.Add(time.Second))
	}
	switch data := data.(type) {
	case map[string]any:
		maps.DeleteFunc(data, func(_ string, field any) bool { return b.dropTimes(field) })
		return false
	case []any:
		return slices.ContainsFunc(data, b.dropTimes)
	}
	text := fmt.Sprint(data)
	written, _ := time.Parse(time.RFC3339, text)
	number, _ := strconv.ParseFloat(text, 64)
	return within(written) || within(time.Unix(int64(number), 0)) || within(time.UnixMilli(int64(number)))
}

func (b *caseBuilder) answerOfFlow(c *recordedCall) testfile.Answer {
	end := cmp.Or(c.late, c.Step)
	a := testfile.Answer{After: rounded(end.At.Add(end.Took).Sub(c.At))}
	switch e := end.Error; {
	// The called flow never answered, so let it hang in the test too. A 202 within a second is different: it means that the call only
	// started the flow and did not wait for an answer.
	case c.Abandoned, c.late == nil && c.Status == http.StatusAccepted && c.Took >= time.Second:
		a.After = testfile.Duration(workflow.MaxLife)
	case e != nil:
		a.Error = &testfile.Error{Type: e.Type, Status: e.Status, Title: e.Title, Detail: e.Detail}
	default:
		a.Body = b.content(end.Output, "the answer to "+c.Task)
	}
	return a
}

func (b *caseBuilder) answerOfServer(c *recordedCall) testfile.Answer {
	a := testfile.Answer{After: rounded(c.Took), Headers: map[string]string{}}
	switch cause := cmp.Or(c.Error, new(history.Error)).Type; {
	case c.Abandoned, c.Status == 0 && cause == testfile.Timeout:
		return testfile.Answer{NoAnswer: testfile.Timeout}
	case c.Status == 0 && cause == testfile.Refused:
		a.NoAnswer = testfile.Refused
	case c.Status == 0:
		a.NoAnswer = testfile.Closed
	case c.late != nil:
		a.Later = b.later(c)
	default:
		if b.addBody(&a, c); c.Status != http.StatusOK {
			a.Status = c.Status
		}
		if c.Pause >= time.Second && (c.Status == http.StatusTooManyRequests || c.Status == http.StatusServiceUnavailable) {
			a.Headers["retry-after"] = strconv.Itoa(int(c.Pause / time.Second)) // history has only the retry delay, so rebuild the header from it
		}
	}
	return a
}

func (b *caseBuilder) later(c *recordedCall) *testfile.Later {
	l := &testfile.Later{After: rounded(c.late.At.Sub(c.At) - c.Took)}
	switch data := c.late.Output; {
	case c.late.Error != nil:
		l.Failed = &c.late.Error.Detail
	case data != nil && data.Attributes["type"] == "dev.sidestep.choice":
		l.Choice = new(string(data.Body))
	default:
		l.Body = b.content(data, "the late answer to "+c.Task)
	}
	return l
}

// addBody sets the body of a mock answer. JSON is normally written as structured data, but is kept as text if the workflow may depend on
// its exact bytes.
func (b *caseBuilder) addBody(a *testfile.Answer, c *recordedCall) {
	for name, value := range attributesOf(c.Output) {
		a.Headers["ce-"+name] = value
	}
	data := b.content(c.Output, "the answer to "+c.Task)
	if data == nil {
		return
	}
	body, contentType := c.Output.Body, c.Output.ContentType
	switch {
	case c.Status < http.StatusMultipleChoices && data[0] != '"' && !b.run.SeesBytes:
		a.Body = data
		return
	case strings.ToValidUTF8(string(body), "") == string(body):
		a.Body = testfile.JSON(string(body))
	default:
		a.Base64 = body
	}
	if contentType != "" {
		a.Headers["content-type"] = contentType
	}
}

// content returns recorded data as the JSON value that the run saw, or nil if there is no data.
func (b *caseBuilder) content(d *history.Data, what string) json.RawMessage {
	if d != nil && d.Cut {
		b.err = cmp.Or(b.err, fmt.Errorf("history has cut %s to %d of its %d bytes, so a case would not do what the run did", what, len(d.Body), d.Size))
	}
	if d == nil || len(d.Body) == 0 {
		return nil
	}
	data, err := (&workflow.Message{ContentType: d.ContentType, Data: d.Body}).Content()
	if err != nil {
		data = string(d.Body)
	}
	return testfile.JSON(data)
}

// attributesOf returns the event attributes of d, except those that a test sets itself. d may be nil.
func attributesOf(d *history.Data) map[string]string {
	attributes := maps.Clone(cmp.Or(d, new(history.Data)).Attributes)
	delete(attributes, "specversion")
	delete(attributes, "datacontenttype")
	return attributes
}
