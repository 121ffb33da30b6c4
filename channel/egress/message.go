package egress

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// outgoing is the body of a request.
type outgoing struct {
	data       []byte // the whole body, unless stream is set
	stream     *event.Event
	structured bool
	length     int64
	failed     atomic.Pointer[error] // why the data could not be read to its end
}

// userAgent is sent because some firewalls answer 403 to a request without one.
const userAgent = "Sidestep"

// message encodes r as an HTTP request. It calls add for each header, and returns the part of the body that is in memory.
func message(add func(name, value string), r *Request, f Format) []byte {
	add("user-agent", userAgent)
	if r.PreferReply {
		add("prefer", "reply")
	}
	if r.Once {
		add("x-envoy-max-retries", "0") // forbid retries by an Envoy proxy; it obeys only clients that it regards as internal
	}
	if r.IdempotencyKey != "" {
		add("idempotency-key", r.IdempotencyKey)
	}
	if r.Namespace != "" {
		add("kn-namespace", r.Namespace)
	}
	for _, x := range r.Extra {
		add(x.Name, x.Value)
	}
	return event.AppendMessage(add, r.Event, structured(r.Event, f))
}

// structured reports whether e is sent in structured mode. Data that is still compressed (see inflate.go) rules that mode out,
// because the JSON format cannot tell the receiver how the data is compressed.
func structured(e *event.Event, f Format) bool {
	return f == Structured && e.ContentEncoding() == "" || event.StructuredOnly(e)
}

// newOutgoing returns the request body for an event. If the event's data is in memory, pass the encoded body as "data". Otherwise the body
// is streamed from e.Payload.
func newOutgoing(data []byte, e *event.Event, f Format) *outgoing {
	o := &outgoing{data: data, length: int64(len(data)), structured: structured(e, f)}
	if e.Payload == nil {
		return o
	}
	o.stream, o.length = e, e.Size()
	if o.structured {
		_, o.length = event.StructuredStream(e, nil)
	}
	return o
}

// open returns the body from its start. It may be called again, to repeat the request.
func (o *outgoing) open(ctx context.Context) (io.ReadCloser, error) {
	if o.length == 0 && o.stream == nil {
		return http.NoBody, nil
	}
	if o.stream == nil {
		return &memoryBody{ofAttempt{ctx}, o.data}, nil
	}
	o.failed.Store(nil)
	reading, cancel := context.WithCancel(ctx)
	payload, err := o.stream.Payload.Open(reading)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("%w: %w", ErrPayload, err)
	}
	var from io.Reader = payload
	if o.structured {
		from, _ = event.StructuredStream(o.stream, payload)
	}
	s := &sending{ofAttempt: ofAttempt{ctx}, of: o, reading: reading, cancel: cancel, from: from, payload: payload}
	if at, ok := from.(event.Chunked); ok {
		return &sendingChunks{s, at}, nil
	}
	return s, nil
}

// attemptBody is a body that knows the context of its attempt.
type attemptBody interface{ attempt() context.Context }

// ofAttempt is embedded in request bodies to carry the request's context; see attemptBody.
type ofAttempt struct{ ctx context.Context }

func (a ofAttempt) attempt() context.Context { return a.ctx }

// memoryBody is a body whose bytes can be written without a copy.
type memoryBody struct {
	ofAttempt
	rest []byte
}

func (m *memoryBody) Read(p []byte) (int, error) {
	at, err := m.Next(len(p))
	return copy(p, at), err
}

// Next implements event.Chunked.
func (m *memoryBody) Next(most int) ([]byte, error) {
	if len(m.rest) == 0 {
		return nil, io.EOF
	}
	p := m.rest[:min(most, len(m.rest))]
	m.rest = m.rest[len(p):]
	return p, nil
}

func (m *memoryBody) Close() error { return nil }

// broken returns the error from reading the data, or nil.
func (o *outgoing) broken() error {
	if err := o.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// sending is a request body in transit. It remembers errors from reading the body, because a transport may hide them behind the
// connection's error.
type sending struct {
	ofAttempt
	of      *outgoing
	reading context.Context // context for reading the payload; cancelled by Close
	cancel  context.CancelFunc

	// mu guards the payload, as net/http may close a body while it is being read.
	mu      sync.Mutex
	from    io.Reader
	payload io.Closer
}

func (s *sending) Read(p []byte) (n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.reading.Err(); err != nil {
		return 0, err
	}
	defer func() { err = s.note(err) }()
	defer panics.AsError(&err) // Read runs on a net/http goroutine, where a panic would crash the process
	return s.from.Read(p)
}

func (s *sending) note(err error) error {
	if err != nil && s.reading.Err() == nil && !errors.Is(err, io.EOF) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w: %w", ErrPayload, err)
		s.of.failed.Store(&err)
	}
	return err
}

func (s *sending) Close() (err error) {
	defer panics.AsError(&err)
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.payload.Close()
}

// sendingChunks is a request body that hands out its payload's own buffers, so that they can be written without a copy.
type sendingChunks struct {
	*sending
	chunks event.Chunked
}

// coming reports whether this request body is the previous step's response, which we forward while it is still arriving.
func (s *sendingChunks) coming() bool {
	_, is := s.chunks.(*bufferReader)
	return is
}

func (s *sendingChunks) Next(most int) (p []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.reading.Err(); err != nil {
		return nil, err
	}
	defer func() { err = s.note(err) }()
	defer panics.AsError(&err)
	return s.chunks.Next(most)
}
