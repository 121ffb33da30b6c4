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

// Handler receives events for the channels of a Dispatcher. Its fields must not be changed once it is serving.
type Handler struct {
	// Dispatcher provides the channels and stores their events.
	Dispatcher *channel.Dispatcher
	// Budget bounds the bytes of requests in memory.
	Budget *budget.Budget
	// MaxEventBytes limits the size of an event as stored in the log. It must not exceed the backend's limit.
	MaxEventBytes int
	// MaxBodyBytes limits request bodies that must be held in memory: all bodies if Payloads is nil, and otherwise only bodies in
	// structured mode. The default is MaxEventBytes.
	MaxBodyBytes int
	// Payloads stores data that is too large for the log. It may be nil.
	Payloads event.PayloadStore
	// BudgetWait is how long a request waits for memory before it is refused. 0 means DefaultBudgetWait.
	BudgetWait time.Duration
	// Admit, if set, decides whether a sender may post to a channel. It is called with the Authorization header before the body
	// is read. It may return a second check, which is called with the decoded event. To reject the request, return an error made
	// by Refuse; any other error results in a 503.
	Admit func(ctx context.Context, c *channel.Channel, authorization string) (func(*event.Event) error, error)
	// AdmitLink, if set, may reject requests that fetch a flow's answer or use a callback link. If nil, such requests need only
	// their token.
	AdmitLink func() error
	// OwnName, if set, reports whether a host name is certain to refer to this server. Browsers get answers only under such
	// names, because an attacker could point any other name at this server (DNS rebinding).
	OwnName func(host string) bool
	// Entrances, if set, returns the possible names of a flow's first channel. They are used to tell a sender the right address
	// if it mistakenly posts to the name of the flow itself.
	Entrances func(flow string) []string
	// Stopping, if set, reports whether the server will shut down soon. If so, each response closes its connection. Without this,
	// shutdown could close an idle connection just as the client sends on it, and that request would get no response.
	Stopping func() bool
	// BodyIdle is how long a client may stall while sending a body or downloading a payload. 0 means DefaultBodyIdle.
	BodyIdle time.Duration
	// BodyYield is how long an upload may stall while other requests wait for its memory. 0 means DefaultBodyYield.
	BodyYield time.Duration
	// BodyRate is the minimum average upload speed in bytes per second, enforced after BodyIdle has passed. A large upload can
	// thus take as long as it needs, but a client cannot hold memory by trickling bytes. 0 means DefaultBodyRate.
	BodyRate int64

	// Observe is used in place of Observer.Requested.
	//
	// Deprecated: have the Dispatcher's Observer implement Observer.
	Observe func(c *channel.Channel, status, bytes int, took time.Duration)
	// Stored is used in place of Observer.Accepted.
	//
	// Deprecated: have the Dispatcher's Observer implement Observer.
	Stored func(c *channel.Channel, e *event.Event, start time.Time)

	secretLogged atomic.Int64 // Unix second of the last log message about an unusable webhook secret
}

func (h *Handler) isStopping() bool { return h.Stopping != nil && h.Stopping() }

// Observer is an optional interface that a Dispatcher's Observer can implement to be notified of requests.
type Observer interface {
	channel.Observer
	// Requested is called once per request, except for requests that fetch or post an answer. c is nil if no channel matched.
	// status is the response status, or 499 if the client disconnected. bytes is the size of the request body.
	Requested(c *channel.Channel, status, bytes int, took time.Duration)
	// Accepted is called once an event is stored durably. start is when its request began.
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
	// Path returns the path, percent-decoded but not normalized.
	Path() string
	// Query returns the raw query string.
	Query() string
	// Length returns the declared length of the body, or a negative number if it is unknown.
	Length() int64
	Fields(yield func(name, value string) bool)
	// Field returns the values of a header, with commas between them.
	Field(name string) string
	Body() io.Reader
	// ReadUntil sets the deadline for reading the body. The zero time means that reading has finished.
	ReadUntil(t time.Time)
	// Context ends when nobody waits for the answer any more.
	Context() context.Context
}

// answer is the response that the server is to send.
type answer struct {
	status     int
	text       string // the response body, if any
	retryAfter time.Duration
	// closing closes the connection after the response.
	closing bool
	// allow adds the Allow header. handshake adds the WebHook-Allowed-* headers, permitting any origin and rate.
	allow, handshake bool
	// page is true if text is HTML.
	page bool
	// repeat sets the RepeatHeader.
	repeat bool
	// run is the value of the RunHeader.
	run string
	// location is where a redirect leads.
	location string
	// exact omits the newline after text.
	exact bool
	// waiter, if set, produces the response, and the other fields are ignored.
	waiter *waiter
}

func (a *answer) body() string {
	if a.exact {
		return a.text
	}
	return a.text + "\n"
}

const allowed = http.MethodPost + ", " + http.MethodOptions

// drained is the most that we read and discard of a rejected request's body, to keep its connection reusable.
const drained = 64 << 10

// exchange holds the state of one request in the Handler.
type exchange struct {
	*Handler
	request request
	start   time.Time
	channel *channel.Channel // nil until resolved
	view    *channel.View    // the table view in which channel was resolved; already released
	bytes   int              // body bytes read so far
	unread  bool             // too much of the body is unread to drain it
	atLink  bool             // the request is for a step's callback link
	inBatch bool             // the request has several events
	waiter  *waiter          // nil unless the client wants the flow's answer
	remark  string           // tells the client why "Prefer: wait" was ignored
	repeat  bool             // the event has been accepted before
	run     string           // value of the RunHeader
}

// handle processes a request and returns the response to send.
func (h *Handler) handle(r request) (a answer) {
	x := exchange{Handler: h, request: r, start: time.Now()}
	defer x.contain(&a) // recovers from a panic in the Observer
	a = x.serve()
	if a.status != 0 && !x.atLink { // report only posted events, not callbacks or requests that fetch an answer
		h.requested(x.channel, a.status, x.bytes, x.start)
	}
	return a
}

// internalError is the response after a panic. The event may or may not have been stored.
var internalError = answer{status: http.StatusInternalServerError, text: panics.ErrInternal.Error(), closing: true}

// contain recovers from a panic and sets *a to a 500 response. It must be deferred.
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
	if x.wantsOK() {
		return answer{status: http.StatusOK, repeat: x.repeat, run: x.run}
	}
	return answer{status: http.StatusAccepted, text: x.remark, repeat: x.repeat, run: x.run, waiter: x.waiter}
}

// accept reads and stores the request's event. It returns nil once the event is durable.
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
	if err := x.Dispatcher.Room(x.channel); err != nil && !x.isExemptFrom(err) {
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
	if errors.Is(err, event.ErrBatch) {
		return x.acceptBatch(b, allows)
	}
	if err != nil {
		return err
	}
	return x.enter(e, b, wish, allows)
}

// enter authorizes a decoded event and stores it.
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

// findChannel resolves the request's channel, and releases the table view immediately. Holding the view during a slow upload
// would keep removed channels and steps alive.
func (x *exchange) findChannel() error {
	view := x.Dispatcher.Hold()
	defer view.Release()
	c, err := x.resolve(view, x.request)
	if err == nil {
		x.channel, x.view = c, view
	}
	return err
}

// measure reports whether e's data is large enough to go to the payload store. It fails if what remains of the event exceeds a log
// record's size limit.
func (x *exchange) measure(e *event.Event, dataUnread bool) (large bool, _ error) {
	size, large := event.RecordSize(e), x.Payloads != nil && (dataUnread || len(e.Data) > x.Payloads.Threshold())
	if large {
		size -= len(e.Data)
	}
	if size > x.MaxEventBytes {
		return false, tooLarge("the event", int64(size), int64(x.MaxEventBytes))
	}
	return large, nil
}

// fit makes e fit in a log record by moving large data to the payload store.
func (x *exchange) fit(e *event.Event, b *body) error {
	large, err := x.measure(e, b.more)
	if err != nil {
		return err
	}
	if large {
		return x.store(e, b)
	}
	// Check the payload quota even for this small event, because its data may be large once the workflow decompresses it.
	if x.channel.KeepsInput && gunzip.Is(e.ContentEncoding()) {
		return x.Dispatcher.PayloadRoom(x.channel, -1)
	}
	return nil
}

// admit calls Handler.Admit, if set, with the request's Authorization header.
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
	// A body whose signature is checked, or that is decompressed, must fit in memory.
	if x.channel != nil && !x.atLink && (x.channel.Webhook != nil || x.inflates()) {
		if x.channel.Webhook != nil || x.parsesInput() {
			memory = min(memory, workflow.MaxData)
		}
		return memory, int64(memory)
	}
	length := x.request.Length()
	if x.Payloads == nil || length >= 0 && length <= int64(x.Payloads.Threshold()) {
		return memory, int64(memory)
	}
	// An event in structured mode must fit in memory, because it has to be parsed before it is stored.
	if event.IsStructured(x.request.Fields) {
		return memory, int64(memory)
	}
	return min(memory, x.Payloads.Threshold()), x.Payloads.Limit()
}

// event decodes the request's event from b. If the body has not been read in full yet, the event has no data.
func (x *exchange) event(b *body) (*event.Event, error) {
	if b.more {
		return x.decode(nil)
	}
	return x.decode(b.bytes)
}

func (x *exchange) decode(data []byte) (*event.Event, error) {
	if x.channel.IsWorkflow() && !x.atLink {
		return x.workflowEvent(data)
	}
	return event.FromHTTP(x.request.Fields, data)
}

// publish stores the event. It resolves the channel again if the table has changed since findChannel.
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
