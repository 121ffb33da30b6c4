package dispatcherstatus

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

// Entry describes one channel in a routing table that the dispatcher has applied.
type Entry struct {
	UID      string
	Draining bool
	Shared   bool
	// Subscriptions maps each subscription's UID to its generation.
	Subscriptions map[string]int64
}

// Table is the part of a dispatcher that a Handler needs.
type Table interface {
	Epoch() uint64
	Observed() uint64
	ObservedOf(channels ...string) map[string]uint64
	// Receiving returns the error that currently keeps a subscription from receiving records, or nil.
	Receiving(uid string) error
}

// Resources gives a Handler the state of the backends and payload stores.
type Resources interface {
	// Backends and Storing supply the Answer fields of the same names.
	Backends() map[string]string
	Storing() []string
	// Place returns the backends that a log is on, and whether the replica has fully switched to them.
	Place(log string) (p Place, joined bool)
}

// Handler serves a dispatcher's status endpoint. It is safe for concurrent use.
type Handler struct {
	// Resources may be nil; set it before the first call.
	Resources Resources
	// Former, if not nil, supplies Answer.NotBesideFormer: the reason why this replica is not ready for a rollback to an older release. Set
	// it before using the Handler.
	Former func() string
	// Load, if not nil, supplies Answer.Load. Its argument says whether to include the backlog. Set it before using the Handler.
	Load func(waiting bool) *Load
	// Circles reports cycles of Triggers, and LimitsNotKept reports per-pod limits that have no effect; see Answer. Both are optional. Set
	// them before using the Handler.
	Circles, LimitsNotKept func() map[string][]string
	// Grants, if not nil, supplies Answer.Secrets. Set it before using the Handler.
	Grants func(ctx context.Context, channel string, names []string) map[string]string
	// Streams, if not nil, supplies Channel.Stream, keyed by channel. Set it before using the Handler.
	Streams func() map[string]stream.Status

	table Table
	large chan struct{} // one slot for each large request that is being served

	mu       sync.Mutex
	channels map[string]noted
}

type noted struct {
	Entry
	changed uint64
}

// NewHandler returns a Handler with no channels.
func NewHandler(t Table) *Handler {
	return &Handler{table: t, large: make(chan struct{}, maxLargeCalls), channels: map[string]noted{}}
}

// Applied records the channels of the routing table with the given epoch (version), keyed by "namespace/name". Call it after each
// Dispatcher.Apply, in epoch order. The Handler takes ownership of the map.
func (r *Handler) Applied(epoch uint64, entries map[string]Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := make(map[string]noted, len(entries))
	for name, e := range entries {
		n := noted{e, epoch}
		if was, ok := r.channels[name]; ok && was.UID == e.UID && was.Draining == e.Draining && sameKeys(was.Subscriptions, e.Subscriptions) {
			n.changed = was.changed
		}
		next[name] = n
	}
	r.channels = next
}

// sameKeys reports whether a and b have the same subscription UIDs. It ignores generations, because a new generation does not
// change which consumer groups receive an event.
func sameKeys(a, b map[string]int64) bool {
	if len(a) != len(b) {
		return false
	}
	for uid := range a {
		if _, ok := b[uid]; !ok {
			return false
		}
	}
	return true
}

// Answer builds the response to a status request.
func (r *Handler) Answer(c *Call) *Answer {
	r.mu.Lock()
	found := make(map[string]noted, len(c.Channels))
	for _, name := range c.Channels {
		if n, ok := r.channels[name]; ok {
			n.Subscriptions = maps.Clone(n.Subscriptions)
			found[name] = n
		}
	}
	r.mu.Unlock()
	// Read the epochs after the channels. Otherwise we could report a channel from a newer routing table than the epoch says.
	a := &Answer{
		Partitions: true, EarlySteps: true, Workflows: true, Webhooks: true, TaskLabels: true, Streams: true,
		Epoch: r.table.Epoch(), Observed: r.table.Observed(), ObservedOf: r.table.ObservedOf(c.Channels...),
		Channels: make(map[string]Channel, len(found)),
	}
	var streams map[string]stream.Status
	if r.Streams != nil {
		streams = r.Streams()
	}
	for name, n := range found {
		subs := make(map[string]Subscription, len(n.Subscriptions))
		for uid, generation := range n.Subscriptions {
			s := Subscription{Generation: generation}
			if err := r.table.Receiving(uid); err != nil {
				s.Error = err.Error()
			}
			subs[uid] = s
		}
		c := Channel{UID: n.UID, Draining: n.Draining, Shared: n.Shared, Changed: n.changed, Subscriptions: subs}
		if r.Resources != nil {
			c.Place, c.Joined = r.Resources.Place(name)
		}
		if status, has := streams[name]; has {
			c.Stream = &status
		}
		a.Channels[name] = c
	}
	if r.Former != nil {
		why := r.Former()
		a.NotBesideFormer = &why
	}
	if r.Resources != nil {
		a.Backends, a.Storing = r.Resources.Backends(), r.Resources.Storing()
	}
	if r.Circles != nil {
		a.Circles = r.Circles()
	}
	if r.LimitsNotKept != nil {
		a.LimitsNotKept = r.LimitsNotKept()
	}
	if c.Load && r.Load != nil {
		a.Load = r.Load(c.Waiting)
	}
	return a
}

// Anybody may call the endpoint, and an answer repeats the names in its request. To bound memory, few large requests are served at a
// time, and a client that is slow to write or read is cut off.
const (
	largeCallBytes = 16 << 10
	maxLargeCalls  = 8
	callTimeout    = 10 * time.Second
)

// ServeHTTP implements http.Handler.
func (r *Handler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if req.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "want POST", http.StatusMethodNotAllowed)
		return
	}
	deadlines := http.NewResponseController(w) // its methods fail only if w has no connection
	if req.ContentLength < 0 || req.ContentLength > largeCallBytes {
		select {
		case r.large <- struct{}{}:
			defer func() { <-r.large }()
		case <-time.After(callTimeout):
			http.Error(w, "busy with other large requests: try again", http.StatusServiceUnavailable)
			return
		}
		_ = deadlines.SetReadDeadline(time.Now().Add(callTimeout))
	}
	var c Call
	body := http.MaxBytesReader(w, req.Body, maxCallBytes)
	if err := json.NewDecoder(body).Decode(&c); err != nil {
		http.Error(w, fmt.Sprintf("want {\"channels\": [\"namespace/name\"]}: %v", err), http.StatusBadRequest)
		return
	}
	if len(c.Channels) > MaxChannels {
		http.Error(w, fmt.Sprintf("asks after %d channels: at most %d", len(c.Channels), MaxChannels), http.StatusBadRequest)
		return
	}
	_, _ = io.Copy(io.Discard, body)
	a := r.Answer(&c)
	if r.Grants != nil && len(c.Secrets) > 0 && len(c.Channels) == 1 {
		a.Secrets = r.Grants(req.Context(), c.Channels[0], c.Secrets)
	}
	w.Header().Set("Content-Type", "application/json")
	_ = deadlines.SetWriteDeadline(time.Now().Add(callTimeout))
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false) // escapes would make a name up to six times as long
	_ = out.Encode(a)        // fails only if the caller has disconnected
}
