package engine_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// answerSize pairs an answer's data with a memory budget. kept is true if the complete answer fits in memory.
type answerSize struct {
	name   string
	data   []byte
	budget int64
	kept   bool
}

var answerSizes = []answerSize{
	{"kept in memory", RandomBytes(1, 2<<20+3), 64 << 20, true},
	{"not kept", RandomBytes(2, 500<<10+3), 1 << 20, false},
}

// relayWorld is a dispatcher with the real HTTP client. It reaches its steps over in-memory pipes, so that time can be simulated.
// Every step except the first expects to receive answerSize.data.
type relayWorld struct {
	*PayloadWorld
	answerSize
	t      *testing.T
	client *egress.Client
	server http.Server
	conns  chan net.Conn

	beginsEarly bool

	seen     sync.Mutex
	handlers map[string]http.HandlerFunc // keyed by host
	whole    map[string]int              // number of completely read requests, by host
	cut      map[string]int              // number of aborted requests, by host
}

func newRelayWorld(t *testing.T, size answerSize, edit ...func(*channel.ClaimsConfig)) *relayWorld {
	w := &relayWorld{
		PayloadWorld: &PayloadWorld{MemoryPayloads: NewMemoryPayloads(t, edit...)}, answerSize: size, t: t, conns: make(chan net.Conn),
		handlers: map[string]http.HandlerFunc{}, whole: map[string]int{}, cut: map[string]int{},
	}
	w.client = egress.New(egress.Config{Payloads: w.Claims, Dial: w.dial})
	w.World = NewWorld(t, w.configure)
	w.server.Handler = w
	go func() { _ = w.server.Serve(&pipeListener{conns: w.conns, closed: make(chan struct{})}) }()
	return w
}

func (w *relayWorld) configure(c *channel.Config) {
	c.Claims, c.Sender, c.Tuning.ByteBudget = w.Claims, w.client, w.budget
	c.HeadStart = func(string) bool { return w.beginsEarly }
}

func (w *relayWorld) close() {
	w.Stop()
	w.client.Close()
	_ = w.server.Close()
	time.Sleep(time.Hour) // let slow steps finish
	if n := w.Claims.Spool().Used(); n != 0 {
		w.t.Errorf("%d bytes are left in the spool", n)
	}
}

func (w *relayWorld) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	w.conns <- far
	return near, nil
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error { close(l.closed); return nil }

func (*pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// serve sets the steps s0, s1 and so on.
func (w *relayWorld) serve(steps ...http.HandlerFunc) {
	for i, h := range steps {
		w.serveAt(fmt.Sprint("s", i), h)
	}
}

func (w *relayWorld) serveAt(host string, h http.HandlerFunc) {
	w.seen.Lock()
	defer w.seen.Unlock()
	w.handlers[host] = h
}

func (w *relayWorld) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	w.seen.Lock()
	h := w.handlers[r.Host]
	w.seen.Unlock()
	// Without full duplex, the server would read the rest of the request before it sends an answer.
	_ = http.NewResponseController(rw).EnableFullDuplex()
	r.Body = &checkedBody{ReadCloser: r.Body, w: w, host: r.Host, large: r.ContentLength > Threshold}
	h(rw, r)
}

// checkedBody compares a request's body with the expected data, and counts the request as complete or aborted.
type checkedBody struct {
	io.ReadCloser
	w            *relayWorld
	host         string
	large, ended bool
	at           int
}

func (b *checkedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.large && !bytes.HasPrefix(b.w.data[b.at:], p[:n]) {
		b.w.t.Errorf("%s got other data than was answered, from byte %d on", b.host, b.at)
	}
	if b.at += n; err == nil || b.ended {
		return n, err
	}
	b.ended = true
	b.w.seen.Lock()
	defer b.w.seen.Unlock()
	switch {
	case err != io.EOF:
		b.w.cut[b.host]++
	case b.large && b.at != len(b.w.data), !b.large && b.host != "s0" && b.host != "sink":
		b.w.t.Errorf("%s got a complete request of %d bytes", b.host, b.at)
	default:
		b.w.whole[b.host]++
	}
	return n, err
}

// readAll reads the rest of a request, and aborts the handler if that fails.
func readAll(r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		panic(http.ErrAbortHandler)
	}
}

// beginAnswer sets the headers for an answer whose body will be w.data.
func (w *relayWorld) beginAnswer(rw http.ResponseWriter, r *http.Request) {
	for name, values := range r.Header {
		if strings.HasPrefix(name, "Ce-") {
			rw.Header()[name] = values
		}
	}
	rw.Header().Set("Ce-Type", r.Header.Get("Ce-Type")+">"+r.Host)
	rw.Header().Set("Content-Length", strconv.Itoa(len(w.data)))
}

// inHalves returns a step that reads the event, writes half of its answer, calls between(), and writes the rest.
func (w *relayWorld) inHalves(between func()) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		readAll(r)
		w.beginAnswer(rw, r)
		_, _ = rw.Write(w.data[:len(w.data)/2])
		between()
		_, _ = rw.Write(w.data[len(w.data)/2:])
	}
}

// answering returns a step that reads the event, and answers with w.data.
func (w *relayWorld) answering() http.HandlerFunc { return w.inHalves(func() {}) }

func breakOff() { panic(http.ErrAbortHandler) }

// piping is a step that answers while it reads.
func (w *relayWorld) piping(rw http.ResponseWriter, r *http.Request) {
	w.beginAnswer(rw, r)
	if _, err := io.Copy(struct{ io.Writer }{rw}, r.Body); err != nil {
		breakOff()
	}
}

// ending returns a step that reads the event, and answers with only a status.
func ending(status int) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		readAll(r)
		rw.WriteHeader(status)
	}
}

// unread returns a step that answers with a status without reading the request.
func unread(status int) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		rw.Header().Set("Content-Length", "0")
		rw.Header().Set("Connection", "close")
		rw.WriteHeader(status)
		_ = http.NewResponseController(rw).Flush()
		time.Sleep(time.Millisecond) // pipes are unbuffered, so closing at once would lose the answer
	}
}

// afterReading returns a step that reads n bytes of the request, calls f, and leaves the rest to the given handler.
func afterReading(n int, f func(), then http.HandlerFunc) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		_, _ = io.CopyN(io.Discard, r.Body, int64(n))
		f()
		then(rw, r)
	}
}

func pauseFor(d time.Duration) func() { return func() { time.Sleep(d) } }

// inTurn returns a step that uses the given handlers for one request each, and the last one for all further requests.
func inTurn(steps ...http.HandlerFunc) http.HandlerFunc {
	var mu sync.Mutex
	return func(rw http.ResponseWriter, r *http.Request) {
		mu.Lock()
		h := steps[0]
		if len(steps) > 1 {
			steps = steps[1:]
		}
		mu.Unlock()
		h(rw, r)
	}
}

// run sends one event through the served steps, and waits an hour.
func (w *relayWorld) run(retry int, edit ...func(table []*channel.Channel)) {
	w.connect(retry, edit...)
	w.Publish("c0", NewEvent("1"))
	w.Sleep(time.Hour)
}

// connect applies a Sequence of the served steps, with a dead letter sink.
func (w *relayWorld) connect(retry int, edit ...func(table []*channel.Channel)) {
	table := Sequence(len(w.handlers), channel.Always, func(_ int, s *channel.Subscription) {
		s.Policy = egress.Policy{Retry: retry, Timeout: time.Minute}
		s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
	})
	for _, f := range edit {
		f(table)
	}
	w.serveAt("sink", ending(http.StatusAccepted))
	w.Apply(table...)
	w.Sleep(0) // wait until the subscriptions are open
}

// want checks the request counts. "s0 1, s1 1 cut 2" means one complete request to each step, and two aborted ones to s1.
func (w *relayWorld) want(want string) {
	w.t.Helper()
	w.seen.Lock()
	defer w.seen.Unlock()
	var got []string
	for _, host := range []string{"s0", "s1", "s2", "s3", "sink"} {
		switch {
		case w.cut[host] > 0:
			got = append(got, fmt.Sprint(host, " ", w.whole[host], " cut ", w.cut[host]))
		case w.whole[host] > 0:
			got = append(got, fmt.Sprint(host, " ", w.whole[host]))
		}
	}
	if got := strings.Join(got, ", "); got != want {
		w.t.Errorf("the steps got %q, want %q", got, want)
	}
}

// pick returns the first value if this test's answers fit in memory, and otherwise the second.
func pick[T any](w *relayWorld, kept, notKept T) T {
	if w.kept {
		return kept
	}
	return notKept
}
