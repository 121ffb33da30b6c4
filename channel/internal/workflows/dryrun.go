package workflows

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// DryRun makes the calls of one run for "sidestep test", without a network, a store or a real clock. It uses the same code as a
// real run for host checks, authentication, masking of secrets, OpenAPI and retries.
type DryRun struct {
	*workflow.Run
	// Secrets, Serve and Document must be set before the first Attempt.
	Secrets flow.Secrets
	// Serve returns the simulated response to a request, and its duration. Outcome.Err must be an error from package egress.
	Serve func(*workflow.Request) (workflow.Outcome, time.Duration)
	// Document returns the OpenAPI document at a URL.
	Document func(*workflow.Effect, *url.URL) []byte

	id         string
	activation *activation
}

// NewDryRun starts a simulated run of channel c's workflow, with the definition p. Any error is a *workflow.Error.
func NewDryRun(c *flow.Channel, p *workflow.Program, id string, input workflow.Message, clock func() time.Time) (*DryRun, error) {
	run, err := p.Start(id, input)
	if err != nil {
		return nil, err
	}
	run.GiveWay = func(workflow.Pause) bool { return true }
	d, subscription := &DryRun{Run: run, id: id}, *c.Subscriptions[0]
	run.UnrepeatableTargets = subscription.Workflow.Unrepeatable
	subscription.Policy.NoJitter = true
	memory, logger := budget.New(1<<40), &engine.Warner{Logger: slog.New(slog.DiscardHandler)}
	rt := New(Deps{
		Budget: memory, Logger: logger, Links: &waits.Links{Logger: logger},
		Timeout: func(s *flow.Step) time.Duration { return cmp.Or(s.Policy.Timeout, engine.DefaultAttemptTimeout) },
		Secrets: func(ctx context.Context, namespace, name string) (map[string]string, error) {
			return d.Secrets(ctx, namespace, name)
		},
	})
	rt.now, rt.dry = clock, true
	rt.programs.put("", p.Text, p, 0)
	step := &flow.Step{Subscription: &subscription, Channel: c}
	holder := &engine.MemoryHolder{Shares: engine.NewMemoryShares(memory), Namespace: c.Namespace, Step: step.UID, Beside: new(atomic.Int64)}
	d.activation = &activation{
		runTask: runTask{rt: rt}, computer: rt.computerOf(step), step: step, run: run,
		memory: &runMemory{MemoryHolder: holder, turn: make(chan struct{}, 1)},
	}
	return d, nil
}

// DryAttempt is a simulated call in flight.
type DryAttempt struct {
	// Takes is the call's duration. Call End after that time, unless the run has cancelled the effect.
	Takes time.Duration
	// Status is the response's HTTP status. If there was no response, Err says why.
	Status int
	Err    error
	// Promised is set if the answer will arrive later, as a signal for the effect's Key. Choices, if any, lists the valid answers.
	Promised bool
	Choices  []string

	activation *activation
	call       *call
	within     time.Duration
}

// Attempt starts an attempt at an effect that calls a server. The caller should deliver any error to the run immediately.
func (d *DryRun) Attempt(ctx context.Context, e *workflow.Effect) (_ *DryAttempt, err error) {
	w, server := d.activation, &dryServer{run: d, effect: e}
	c := &call{computer: &w.computer, rt: w.rt, step: w.step, effect: e, key: d.Key(e), memory: memoryReservation{of: w.memory}, attempt: server}
	if e.Request != nil {
		c.hosts = w.hosts()
		_, err = w.destinationOf(e.Request)
	} else {
		c.event, err = parseEvent(e)
	}
	if err != nil {
		return nil, err
	}
	if e.AnswersWithin > 0 {
		c.link.Text = "https://sidestep.invalid/" + c.key
	}
	w.rt.Sender = drySender{Caller: server}
	c.dispatch(ctx)
	c.memory.release()
	a := &DryAttempt{Takes: server.took, Status: c.result.Status, Err: c.result.Err, activation: w, call: c}
	if e.AnswersWithin > 0 {
		var terms waits.LinkWait
		a.within, a.Promised = c.readPromise(&terms)
		a.Choices = terms.Choices
	}
	return a, nil
}

// End delivers the call's outcome to the run. If the call is to be retried, End instead returns the pause before the retry.
func (a *DryAttempt) End() (pause time.Duration, again bool) {
	w, c, now := a.activation, a.call, a.activation.rt.now()
	w.run.EndAttempt(c.effect, true)
	c.outcome.RetryAfter = min(c.result.RetryAfter, *c.policy().RetryAfterMax)
	switch r := w.nextAttempt(c); {
	case r != nil:
		w.run.SetAttempts(c.effect, workflow.Attempts{Counted: r.Tried.Attempts, Due: now.Add(r.Pause)})
		return r.Pause, true
	case a.Promised:
		w.run.Promise(c.effect, c.effect.Key, now.Add(a.within), a.Choices)
	default:
		w.run.Deliver(c.effect, c.outcome)
	}
	return 0, false
}

// Key returns the Idempotency-Key of an effect.
func (d *DryRun) Key(e *workflow.Effect) string {
	return flow.Run{ID: d.id, Entry: d.id}.Key("", e.Key)
}

// Event returns the event that an effect sends, as a message and as an HTTP request. The caller should deliver any error to the run.
func (d *DryRun) Event(effect *workflow.Effect) (workflow.Message, *workflow.Request, error) {
	e, err := parseEvent(effect)
	if err != nil {
		return workflow.Message{}, nil, err
	}
	m, to := messageOf(e, e.Data), d.activation.step.Workflow.Targets[effect.Target]
	r := &workflow.Request{Method: http.MethodPost, Header: map[string]string{"content-type": m.ContentType}, Body: m.Data}
	for name, value := range m.Attributes {
		r.Header["ce-"+name] = value
	}
	delete(r.Header, "ce-datacontenttype")
	r.URL, err = url.Parse(cmp.Or(to.Target.URL, "/"+to.Channel))
	return m, r, err
}

// ErrorOfFlow converts the fault of a called flow into the calling task's error.
func (*DryRun) ErrorOfFlow(fault *workflow.Error) *workflow.Error {
	return errorOfFlow(&callers.Failure{Error: callers.JSON(fault.JSON())})
}

// drySender is the Sender of a DryRun. Its embedded Sender is nil, because events are sent through dryServer.Send instead.
type drySender struct {
	egress.Sender
	egress.Caller
}

// dryServer simulates the network for one attempt.
type dryServer struct {
	run    *DryRun
	effect *workflow.Effect
	took   time.Duration
}

func (*dryServer) Hop() *flow.Hop        { return &flow.Hop{Event: new(event.Event)} }
func (*dryServer) Called() *atomic.Int64 { return nil }
func (*dryServer) End(*egress.Result)    {}

// Call implements egress.Caller.
func (s *dryServer) Call(_ context.Context, c *egress.Call, timeout time.Duration) (*egress.Response, egress.Result) {
	switch {
	// This is a request to an authorization server, as only those have this size limit. Return one fake response that works both for OIDC
	// discovery and as a token.
	case c.MaxAnswer == maxAuthorityAnswer:
		issuer, _, _ := strings.Cut(c.URL.String(), "/.well-known/")
		body, _ := json.Marshal(map[string]string{"issuer": issuer, "token_endpoint": issuer + "/token", "access_token": "test-token"})
		return &egress.Response{Body: body}, egress.Result{Status: http.StatusOK}
	case c.IdempotencyKey == "":
		return &egress.Response{Body: s.run.Document(s.effect, c.URL)}, egress.Result{Status: http.StatusOK}
	}
	r := &workflow.Request{Method: c.Method, URL: c.URL, Header: map[string]string{"idempotency-key": c.IdempotencyKey}, Body: c.Body}
	for _, field := range c.Extra {
		r.Header[field.Name] = field.Value
	}
	maps.Copy(r.Header, c.Header)
	return s.exchange(r, timeout)
}

func (s *dryServer) exchange(r *workflow.Request, timeout time.Duration) (*egress.Response, egress.Result) {
	o, takes := s.run.Serve(r)
	response := &egress.Response{Header: o.Header, Body: o.Data}
	switch {
	case o.TimedOut || takes >= timeout:
		o.Err, takes = fmt.Errorf("no answer within %v: %w", timeout, os.ErrDeadlineExceeded), timeout
	case len(o.Data) > workflow.MaxData && !s.effect.Keeps:
		o.Err = egress.ErrAnswerTooLarge
	case o.Err == nil:
		o.Err = response.Inflate(o.Status, workflow.MaxData)
	}
	if s.took += takes; o.Err != nil {
		return nil, egress.Result{Err: o.Err}
	}
	return response, response.Result(o.Status, s.run.activation.rt.now)
}

// Send implements engine.Attempt. The response body becomes the reply event's data, and ce-* headers set its attributes.
func (s *dryServer) Send(_ context.Context, sent *egress.Request, _ engine.Link) egress.Result {
	_, r, _ := s.run.Event(s.effect) // cannot fail: Attempt already parsed the event
	r.Header["idempotency-key"] = sent.IdempotencyKey
	response, res := s.exchange(r, s.run.activation.rt.Timeout(s.run.activation.step))
	switch {
	case response == nil:
	case res.Status >= http.StatusMultipleChoices:
		res.Refusal, res.Err = response, cmp.Or(res.Err, egress.ErrStatus)
	case res.Status == http.StatusAccepted && s.effect.AnswersWithin > 0:
		for _, name := range waits.LinkTermHeaders {
			res.Fields = append(res.Fields, response.Header[name])
		}
	case len(response.Body) > 0 || response.Header["ce-type"] != "":
		header := map[string]string{"ce-specversion": "1.0", "ce-id": sent.IdempotencyKey, "ce-source": "/test", "ce-type": "test"}
		maps.Copy(header, response.Header)
		var fields []event.Attribute
		for name, value := range header {
			fields = append(fields, event.Attribute{Name: name, Value: value})
		}
		res.Reply, res.Err = event.FromFields(fields, response.Body)
	}
	return res
}
