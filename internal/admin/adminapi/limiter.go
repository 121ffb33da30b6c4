package adminapi

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

const (
	// poolBytes is the size of each memory pool. budget.Usage allows 50% more, so that a namespace that fills a pool does not lock out the
	// others.
	poolBytes = 64 << 20
	// maxAnswerBytes limits the size of a response, and is far above any page of a list. A larger response fails; it is not truncated.
	maxAnswerBytes = 64 << 20

	// A request reserves this many bytes in a memory pool while its response is built. The amount depends on the kind of request. The
	// larger it is, the fewer requests of that kind can run at once.
	runReservation    = 32 << 20
	listReservation   = 16 << 20
	smallReservation  = 4 << 20
	actionReservation = 1 << 20

	// When a pool is full, up to maxQueued requests wait. Each retries every queuePoll and gives up after maxQueueTime.
	maxQueued    = 256
	maxQueueTime = 10 * time.Second
	queuePoll    = 20 * time.Millisecond

	// AnswerTimeout is how long a client may take to read a complete response. Each chunk must also be read within writeTimeout.
	AnswerTimeout = 2 * time.Minute
	chunkBytes    = 64 << 10
)

var (
	errBusy = &Error{
		Status: http.StatusServiceUnavailable,
		Text:   "busy: too many requests are being answered, or their clients read slowly; ask again in a moment",
	}
	errAnswerTooLarge = bad("the answer has more than %d MiB: choose a namespace or flow, or a lower limit; ask for /metrics in gzip", maxAnswerBytes>>20)
)

// Limiter bounds the memory that the requests to one admin server take, and shares it among namespaces. The zero value is ready.
type Limiter struct {
	// Separate pools keep reads of large runs from blocking lists, and keep any read from blocking actions or metrics.
	runs, lists, actions, forgets, metrics budget.Usage

	queued  budget.Usage
	refused atomic.Uint64
}

type limiterKey struct{}

// Wrap only puts l in the request context. Each route applies the limits by calling Limited, because only the route knows the request's
// authorised namespace.
func (l *Limiter) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), limiterKey{}, l)))
	})
}

// Refused returns how many requests were rejected because their pool was full.
func (l *Limiter) Refused() uint64 { return l.refused.Load() }

// LimitedHandler is like Limited, but for a route that belongs to no namespace.
func LimitedHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { Limited(w, r, Choice{}, next.ServeHTTP) })
}

// Limited reserves memory for a request, charged to its namespace, and then calls serve. It rejects the request if no memory becomes free
// in time. If the request did not pass through Limiter.Wrap, Limited just calls serve.
func Limited(w http.ResponseWriter, r *http.Request, c Choice, serve http.HandlerFunc) {
	l, _ := r.Context().Value(limiterKey{}).(*Limiter)
	if l == nil {
		serve(w, r)
		return
	}
	out := &pacedWriter{ResponseWriter: w}
	// Extend the write deadline on return, because net/http flushes the rest of the response after the handler ends.
	defer out.extend()
	if r.URL.Path == SendPath { // Reserve no memory for a send: ingress has its own limits, and it may take minutes.
		serve(out, r)
		return
	}
	held := l.reservationFor(r, &c)
	if !l.await(r.Context(), held) {
		l.refuse(out, errBusy)
		return
	}
	defer held.resize(0)
	switch held.pool {
	case &l.actions, &l.forgets:
		serve(out, r)
	default:
		made := &bufferedAnswer{header: w.Header(), status: http.StatusOK, held: held}
		if serve(made, r); made.err != nil {
			w.Header().Del("Content-Encoding")
			l.refuse(out, made.err)
			return
		}
		out.until = time.Now().Add(AnswerTimeout)
		made.send(out)
	}
}

func (l *Limiter) refuse(w http.ResponseWriter, why error) {
	if why == errBusy {
		l.refused.Add(1)
		w.Header().Set("Retry-After", "5")
	}
	answer(w, why)
}

// reservation is the memory that one request holds in a pool.
type reservation struct {
	pool      *budget.Usage
	namespace string
	bytes     int64
}

func (held *reservation) resize(bytes int64) {
	held.pool.Add(held.namespace, bytes-held.bytes)
	held.bytes = bytes
}

func (l *Limiter) reservationFor(r *http.Request, c *Choice) *reservation {
	data, _ := wantsData(r) // The route's handler reports an invalid value later.
	switch path := r.URL.Path; {
	case path == ForgetPath: // Reserve as much as for a list, because the runs are read before they are erased.
		return &reservation{&l.forgets, c.Namespace, listReservation}
	case r.Method == http.MethodPost:
		return &reservation{&l.actions, c.Namespace, actionReservation}
	case path == "/metrics": // Scrapers have no namespace, so account by client address instead.
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		return &reservation{&l.metrics, host, listReservation}
	case path == RecordedPath, path == WhyPath:
		return &reservation{&l.runs, c.Namespace, runReservation}
	case data, c.Limit > DefaultLimit, path == EventsPath && c.ID == "", path == CountsPath:
		return &reservation{&l.lists, c.Namespace, listReservation}
	}
	return &reservation{&l.lists, c.Namespace, smallReservation}
}

// await waits for space in the pool and takes the reservation. It returns false if the queue is full or time runs out.
func (l *Limiter) await(ctx context.Context, held *reservation) bool {
	take := func() bool { return held.pool.Take(held.namespace, held.bytes, poolBytes) }
	if take() {
		return true
	}
	if !l.queued.Take(held.namespace, 1, maxQueued) {
		return false
	}
	defer l.queued.Add(held.namespace, -1)
	ctx, cancel := context.WithTimeout(ctx, maxQueueTime)
	defer cancel()
	for poll := time.Tick(queuePoll); !take(); {
		select {
		case <-poll:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// bufferedAnswer buffers a complete response, so that a slow client pins only the encoded bytes and not the objects behind them.
type bufferedAnswer struct {
	header http.Header
	status int
	chunks [][]byte
	size   int64
	held   *reservation
	err    error
}

func (a *bufferedAnswer) Header() http.Header    { return a.header }
func (a *bufferedAnswer) WriteHeader(status int) { a.status = status }

func (a *bufferedAnswer) Write(p []byte) (int, error) {
	a.size += int64(len(p))
	switch growth := a.size - a.held.bytes; {
	case a.err != nil:
	case a.size > maxAnswerBytes:
		a.err = errAnswerTooLarge
	case growth > 0 && a.held.pool.Total()+growth > 2*poolBytes:
		a.err = errBusy
	default:
		a.held.resize(max(a.size, a.held.bytes))
		a.chunks = append(a.chunks, bytes.Clone(p))
		return len(p), nil
	}
	return 0, a.err
}

func (a *bufferedAnswer) send(w http.ResponseWriter) {
	a.held.resize(a.size + chunkBytes) // Reserve only the response's size now, plus a chunk for the connection's buffers.
	w.WriteHeader(a.status)
	for _, chunk := range a.chunks {
		if _, err := w.Write(chunk); err != nil {
			return // The server closes the connection, so the client knows that the answer is incomplete.
		}
	}
}

// pacedWriter times out a client that stalls. The field "until", if set, is a deadline for the entire response.
type pacedWriter struct {
	http.ResponseWriter
	until time.Time
}

func (w *pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *pacedWriter) extend() {
	deadline := time.Now().Add(writeTimeout)
	if !w.until.IsZero() && w.until.Before(deadline) {
		deadline = w.until
	}
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(deadline) // If the connection is closed, the next write fails.
}

func (w *pacedWriter) Write(p []byte) (written int, _ error) {
	for chunk := range slices.Chunk(p, chunkBytes) {
		w.extend()
		n, err := w.ResponseWriter.Write(chunk)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}
