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

// sharedHost has all steps of a simulation, each at a path of its own, and one more that hangs while anything
// may fail. It is called by the real client, over connections in memory.
type sharedHost struct {
	s      *simulation
	client *egress.Client
	conns  chan net.Conn
	closed chan struct{}

	mu      sync.Mutex
	calls   map[string]*hostCall // under way, by id
	number  int
	longest time.Duration // that an event for another step had to wait for a place
	owed    map[string]bool
}

type hostCall struct {
	request *egress.Request
	result  egress.Result
}

const hangs = "http://hangs"

// longestWait is how long an event may wait for a place beside a step that hangs, in simulated time. Its own
// step may take 4 s for the events before it.
const longestWait = 5 * time.Second

// shareHost has the simulation's steps share a host.
func (s *simulation) shareHost() {
	h := &sharedHost{s: s, conns: make(chan net.Conn), closed: make(chan struct{}), calls: map[string]*hostCall{}, owed: map[string]bool{}}
	h.client = egress.New(egress.Config{Dial: h.dial})
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(h) }()
	s.T.Cleanup(func() {
		h.client.Close()
		server.Close()
		time.Sleep(time.Minute) // a slow step goes on after the process that called it has crashed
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

// occupy posts more events for the step that hangs than its host has places at first.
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

// check wants the others not to have waited, and the events of the step that hung to have come in the end.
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

// Send implements egress.Sender. The world's step makes the result; the client, whether and when it is called.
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
		return // its process has ended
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
