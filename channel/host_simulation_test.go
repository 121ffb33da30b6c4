package channel_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// sharedHost is one HTTP server that serves all steps of a simulation. It also serves an extra step, which hangs until fault
// injection stops. A real egress.Client calls the server over in-memory connections.
type sharedHost struct {
	s      *simulation
	client *egress.Client
	conns  chan net.Conn
	closed chan struct{}

	mu      sync.Mutex
	calls   map[string]*hostCall // calls in flight, keyed by id
	number  int
	longest time.Duration // longest wait of a call in the client's queue, except calls to the hanging step
	owed    map[string]bool
}

type hostCall struct {
	request *egress.Request
	result  egress.Result
}

const hangs = "http://hangs"

// longestWait is how long a call may queue in the client while another step on the same host hangs, in simulated time. It is not
// zero because the call may queue behind earlier calls to its own step, which take up to 4 s.
const longestWait = 5 * time.Second

// shareHost puts all steps of the simulation on one host.
func (s *simulation) shareHost() {
	h := &sharedHost{s: s, conns: make(chan net.Conn), closed: make(chan struct{}), calls: map[string]*hostCall{}, owed: map[string]bool{}}
	h.client = egress.New(egress.Config{Dial: h.dial})
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(h) }()
	s.T.Cleanup(func() {
		h.client.Close()
		server.Close()
		time.Sleep(time.Minute) // let slow steps finish: they keep running after their caller has crashed
	})
	extra := Sequence(1, channel.Never, nil)[0]
	extra.Name, extra.Subscriptions[0].UID, extra.Subscriptions[0].Subscriber.URL = "hangs", "hangs", hangs
	s.table = append(s.table, extra)
	r := rand.New(rand.NewPCG(s.seed, 4))
	s.Step(hangs, func(q *egress.Request) egress.Result {
		for s.flip(r, 100) {
			time.Sleep(time.Second)
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.owed, q.Event.ID)
		return egress.Result{Status: http.StatusAccepted}
	})
	s.host = h
}

func (h *sharedHost) configure(c *channel.Config) {
	if h != nil {
		c.Sender = h
	}
}

// occupy posts enough events to the hanging step to use up the client's initial limit of concurrent calls to the host.
func (h *sharedHost) occupy() {
	if h == nil {
		return
	}
	for i := range 50 {
		e := NewEvent(fmt.Sprint("hangs-", i))
		v := h.s.Dispatcher.Hold()
		if h.s.Dispatcher.Publish(h.s.T.Context(), v.ByName("ns", "hangs"), e) == nil {
			h.mu.Lock()
			h.owed[e.ID] = true
			h.mu.Unlock()
		}
		v.Release()
	}
}

// check verifies that the hanging step has not delayed the other steps, and has received all its events in the end.
func (h *sharedHost) check() {
	if h == nil {
		return
	}
	for began := time.Now(); h.s.Lag("hangs", "hangs") > 0 && time.Since(began) < time.Hour; {
		time.Sleep(time.Second)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.owed) > 0 {
		h.s.T.Errorf("seed %d: %d events never came to the step that hung", h.s.seed, len(h.owed))
	}
	if h.longest > longestWait {
		h.s.T.Errorf("seed %d: an event waited for %v beside a step that hangs", h.s.seed, h.longest)
	}
}

// Send implements egress.Sender. The call goes through h.client, which may delay or refuse it. The simulated step gives the result.
func (h *sharedHost) Send(ctx context.Context, r *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	c := &hostCall{request: r}
	h.mu.Lock()
	h.number++
	id := fmt.Sprint(h.number)
	h.calls[id] = c
	h.mu.Unlock()
	path := r.Target.URL[len("http://"):]
	over := *r
	over.Target = &egress.Target{URL: "http://shared/" + path}
	over.Event = &event.Event{SpecVersion: "1.0", ID: id, Source: "test", Type: "t"}
	res := h.client.Send(ctx, &over, egress.Binary, 100*time.Hour)
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.calls, id)
	if r.Target.URL != hangs {
		h.longest = max(h.longest, res.Waited)
	}
	if res.Err != nil {
		return res
	}
	c.result.Waited = res.Waited
	return c.result
}

func (h *sharedHost) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	c := h.calls[r.Header.Get("Ce-Id")]
	h.mu.Unlock()
	if c == nil {
		return // the calling process has ended
	}
	res := h.s.Send(r.Context(), c.request, egress.Binary, 0)
	h.mu.Lock()
	c.result = res
	h.mu.Unlock()
	w.WriteHeader(http.StatusAccepted)
}

func (h *sharedHost) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case h.conns <- theirs:
		return ours, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (h *sharedHost) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *sharedHost) Close() error {
	close(h.closed)
	return nil
}

// Addr implements net.Listener.
func (h *sharedHost) Addr() net.Addr { return &net.TCPAddr{} }
