package ingress

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Defaults of a Handler.
const (
	DefaultBudgetWait = time.Second
	DefaultBodyIdle   = time.Minute
	DefaultBodyYield  = 10 * time.Second
	DefaultBodyRate   = 1 << 10
)

// Handler takes events for the channels of a Dispatcher. Fields are not
// changed once it serves.
type Handler struct {
	// Dispatcher has the channels and stores their events.
	Dispatcher *channel.Dispatcher
	// Budget bounds the bytes of requests in memory.
	Budget *budget.Budget
	// MaxEventBytes bounds an event as it is stored in the log: the backend's
	// limit, or less.
	MaxEventBytes int
	// MaxBodyBytes bounds the body of a request that has to be in memory: every body if there are no
	// Payloads, else only a body in structured mode. 0: MaxEventBytes.
	MaxBodyBytes int
	// Payloads takes in the data that is too large for the log; may be nil.
	Payloads event.PayloadStore
	// BudgetWait is how long a request waits for Budget before it is
	// refused. 0: DefaultBudgetWait.
	BudgetWait time.Duration
	// Admit, if set, decides whether a sender may post to a channel. It is called before the body is read,
	// with the request's Authorization header. The function that it returns, unless nil, is called once the
	// event is known. A refusal is the error that Refuse makes; any other is answered with 503.
	Admit func(ctx context.Context, c *channel.Channel, authorization string) (func(*event.Event) error, error)
	// AdmitLink, if set, may refuse a request for an answer, which needs no other right than its token.
	AdmitLink func() error
	// OwnName, if set, reports whether a host name certainly means this server. Web pages get answers only under
	// such names: any other could be a stranger's that resolves to this server (DNS rebinding).
	OwnName func(host string) bool
	// Entrances, if set, returns the names that the first channel of a flow may have. A sender that posts to the
	// flow's own name is then told the right address.
	Entrances func(flow string) []string
	// Stopping, if set, reports whether the server will shut down soon. Answers then close their connections: a
	// shutdown closes idle ones without notice, and a request that is just being sent on one gets no answer.
	Stopping func() bool
	// BodyIdle is how long the body of a request may pause, and the reader of a link.
	// 0: DefaultBodyIdle.
	BodyIdle time.Duration
	// BodyYield is how long the body of a request may pause while others wait for
	// the memory that it holds. 0: DefaultBodyYield.
	BodyYield time.Duration
	// BodyRate is how many bytes a second a body must have on average, once
	// BodyIdle has passed: a payload of any size may take its time, and nobody
	// keeps a place by sending a byte now and then. 0: DefaultBodyRate.
	BodyRate int64

	// Observe is used in place of Observer.Requested.
	//
	// Deprecated: have the Dispatcher's Observer implement Observer.
	Observe func(c *channel.Channel, status, bytes int, took time.Duration)
	// Stored is used in place of Observer.Accepted.
	//
	// Deprecated: have the Dispatcher's Observer implement Observer.
	Stored func(c *channel.Channel, e *event.Event, start time.Time)

	secretLogged atomic.Int64 // the second in which the log was last told of a webhook's secret
}

func (h *Handler) isStopping() bool { return h.Stopping != nil && h.Stopping() }

// Observer is a Dispatcher's Observer that is also told of requests. It is optional.
type Observer interface {
	channel.Observer
	// Requested is called once for each request, except about an answer: with its channel, nil if there is none; the status
	// of the answer, 499 if the client had gone; the bytes of its body; and how long it took.
	Requested(c *channel.Channel, status, bytes int, took time.Duration)
	// Accepted is called for each event that is durable now, with the time at which its request began.
	Accepted(c *channel.Channel, e *event.Event, start time.Time)
}

func (h *Handler) requested(c *channel.Channel, status, bytes int, start time.Time) {
	if h.Observe != nil {
		h.Observe(c, status, bytes, time.Since(start))
	} else if o, ok := h.Dispatcher.Observer.(Observer); ok {
		o.Requested(c, status, bytes, time.Since(start))
	}
}

func (h *Handler) accepted(c *channel.Channel, e *event.Event, start time.Time) {
	if h.Stored != nil {
		h.Stored(c, e, start)
	} else if o, ok := h.Dispatcher.Observer.(Observer); ok {
		o.Accepted(c, e, start)
	}
}

// statusClientGone is the status that nginx logs for a client that did not wait.
const statusClientGone = 499

// request is the Handler's view of a request, whichever server it runs in. The results of its
// methods are valid until the request is answered.
type request interface {
	Method() string
	Host() string
	// Path is as it was sent, but for its percent-encoding.
	Path() string
	// Query is as it was sent.
	Query() string
	// Length of the body, negative if the client did not tell.
	Length() int64
	Fields(yield func(name, value string) bool)
	// Field returns the values of a header, with commas between them.
	Field(name string) string
	Body() io.Reader
	// ReadUntil bounds the reading of the body; zero: it is over.
	ReadUntil(t time.Time)
	// Context ends when nobody waits for the answer any more.
	Context() context.Context
}

// answer is the response that the server is to send.
type answer struct {
	status     int
	text       string // "" for none
	retryAfter time.Duration
	// closing: the connection is of no further use.
	closing bool
	// allow tells the methods; handshake that anyone may send at any rate.
	allow, handshake bool
	// page: text is HTML.
	page bool
	// repeat is the RepeatHeader.
	repeat bool
	// run is the RunHeader.
	run string
	// location is where a redirect leads.
	location string
	// exact: no end of line follows the text.
	exact bool
	// waiter, if set, makes the response in place of all the above.
	waiter *waiter
}

func (a *answer) body() string {
	if a.exact {
		return a.text
	}
	return a.text + "\n"
}

const allowed = http.MethodPost + ", " + http.MethodOptions

// drained is the most of a refused request's body that is read for the sake of its
// connection; both servers do so.
const drained = 64 << 10

// exchange is one request on its way through the Handler.
type exchange struct {
	*Handler
	request request
	start   time.Time
	channel *channel.Channel // nil until it was resolved
	view    *channel.View    // in which it was; not held
	bytes   int              // of the body, as far as it was read
	unread  bool             // more of the body was not than is worth reading
	atLink  bool             // the request is for the link of a late answer
	waiter  *waiter          // nil unless the client wants the flow's answer
	remark  string           // why its preference is ignored
	repeat  bool             // the event has been accepted before
	run     string           // the RunHeader
}

// handle makes the answer to a request.
func (h *Handler) handle(r request) (a answer) {
	x := exchange{Handler: h, request: r, start: time.Now()}
	defer x.contain(&a) // a panic of the Observer
	a = x.serve()
	if a.status != 0 && !x.atLink { // requests about answers bring no new event
		h.requested(x.channel, a.status, x.bytes, x.start)
	}
	return a
}

// internalError answers a request that has panicked. Its event may be stored or not.
var internalError = answer{status: http.StatusInternalServerError, text: panics.ErrInternal.Error(), closing: true}

// contain turns a panic into the answer. It must be deferred.
func (x *exchange) contain(a *answer) {
	v := recover()
	if v == nil {
		return
	}
	var attrs []any
	if x.channel != nil {
		attrs = []any{"channel", x.channel.LogName()}
	}
	_ = panics.Caught(x.Dispatcher.Logger, v, attrs...)
	if x.waiter != nil {
		x.waiter.close()
	}
	*a = internalError
}

func (x *exchange) serve() (a answer) {
	defer x.contain(&a)
	x.atLink = strings.HasPrefix(x.request.Path(), channel.LateAnswerPath)
	switch method := x.request.Method(); {
	case x.atLink && (x.changes() || method == http.MethodGet || method == http.MethodHead):
		return x.lateAnswer()
	case method == http.MethodPost:
	case method == http.MethodGet && strings.HasPrefix(x.request.Path(), AnswersPath):
		return x.lookUp()
	case method == http.MethodOptions:
		// The handshake of CloudEvents' webhook abuse protection, section 4.2.
		return answer{status: http.StatusOK, allow: true, handshake: true}
	default:
		return answer{status: http.StatusMethodNotAllowed, allow: true, text: "want POST, with an event"}
	}
	if err := x.accept(); err != nil {
		if x.waiter != nil {
			x.waiter.close()
		}
		if text := challenge(""); errors.As(err, &text) {
			return answer{status: http.StatusOK, text: string(text), exact: true}
		}
		a = x.refuse(err)
		a.repeat = x.repeat
		return a
	}
	return answer{status: http.StatusAccepted, text: x.remark, repeat: x.repeat, run: x.run, waiter: x.waiter}
}

// accept returns nil when the event is durable.
func (x *exchange) accept() error {
	x.unread = x.request.Length() < 0 || x.request.Length() > drained
	if err := x.findChannel(); err != nil {
		return err
	}
	allows, err := x.admit()
	if err != nil {
		return err
	}
	if x.channel.Webhook != nil {
		return x.acceptWebhook(allows)
	}
	if err := x.Dispatcher.Room(x.channel); err != nil {
		return err
	}
	wish, err := x.wishForAnswer()
	if err != nil {
		return err
	}
	b, err := x.read()
	if err != nil {
		return err
	}
	defer b.free()
	if err := x.inflate(b); err != nil {
		return err
	}
	e, err := x.event(b)
	if err != nil {
		return err
	}
	return x.enter(e, b, wish, allows)
}

// enter stores the event of a body, if its sender may send it.
func (x *exchange) enter(e *event.Event, b *body, w wish, allows func(*event.Event) error) error {
	if allows != nil {
		if err := allows(e); err != nil {
			return err
		}
	}
	if err := x.fit(e, b); err != nil {
		return err
	}
	entering, err := x.withContext(e, w)
	if err != nil {
		x.Dispatcher.Discard(e)
		return err
	}
	if x.channel.IsWorkflow() {
		x.nameRun(e.ID)
	}
	return x.publish(entering)
}

// findChannel holds the table only for a moment. While a client takes its time to send, that would keep alive removed
// channels and steps.
func (x *exchange) findChannel() error {
	view := x.Dispatcher.Hold()
	defer view.Release()
	c, err := x.resolve(view, x.request)
	if err == nil {
		x.channel, x.view = c, view
	}
	return err
}

// fit makes e fit into a record: large data goes to the store for payloads.
func (x *exchange) fit(e *event.Event, b *body) error {
	size, large := event.RecordSize(e), x.Payloads != nil && (b.more || len(e.Data) > x.Payloads.Threshold())
	if large {
		size -= len(e.Data)
	}
	if size > x.MaxEventBytes {
		return tooLarge(int64(size), int64(x.MaxEventBytes))
	}
	if large {
		return x.store(e, b)
	}
	if x.channel.KeepsInput && gunzip.Is(e.ContentEncoding()) { // it may become a large file
		return x.Dispatcher.PayloadRoom(x.channel, -1)
	}
	return nil
}

// admit asks whether the sender may be heard at all.
func (x *exchange) admit() (func(*event.Event) error, error) {
	if x.Admit == nil {
		return nil, nil
	}
	var authorization string
	for name, value := range x.request.Fields {
		if strings.EqualFold(name, "authorization") {
			authorization = value
			break
		}
	}
	return x.Admit(x.request.Context(), x.channel, authorization)
}

// limits returns how many bytes of a request's body may be in memory, and how many are accepted at all.
func (x *exchange) limits() (memory int, all int64) {
	memory = cmp.Or(x.MaxBodyBytes, x.MaxEventBytes)
	if x.channel != nil && !x.atLink && (x.channel.Webhook != nil || x.inflates()) { // nothing of these is stored unread
		memory = min(memory, workflow.MaxData)
		return memory, int64(memory)
	}
	length := x.request.Length()
	if x.Payloads == nil || length >= 0 && length <= int64(x.Payloads.Threshold()) {
		return memory, int64(memory)
	}
	// An event in structured mode must be parsed before it is stored.
	if event.IsStructured(x.request.Fields) {
		return memory, int64(memory)
	}
	return min(memory, x.Payloads.Threshold()), x.Payloads.Limit()
}

// event decodes the event in a body, or only its header if the data has yet to be read.
func (x *exchange) event(b *body) (*event.Event, error) {
	data := b.bytes
	if b.more {
		data = nil
	}
	if x.channel.IsWorkflow() && !x.atLink {
		return x.workflowEvent(data)
	}
	return event.FromHTTP(x.request.Fields, data)
}

// publish looks for the channel again if the table has changed meanwhile.
func (x *exchange) publish(e *event.Event) error {
	view := x.Dispatcher.Hold()
	defer view.Release()
	c := x.channel
	if view != x.view {
		var err error
		if c, err = x.resolve(view, x.request); err == nil && !reflect.DeepEqual(c.Webhook, x.channel.Webhook) {
			err = errWebhookEdited
		}
		if err != nil {
			x.Dispatcher.Discard(e)
			return err
		}
	}
	repeat, err := x.Dispatcher.Accept(x.request.Context(), c, e, x.sender())
	if err != nil && !errors.Is(err, channel.ErrUndecided) {
		return err
	}
	if repeat == nil {
		x.accepted(c, e, x.start)
	}
	return x.afterStoring(repeat, err)
}
