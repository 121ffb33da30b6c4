package ingress

import (
	"context"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

const (
	// pipelineBytes limits the memory of a batch's unconfirmed events.
	pipelineBytes = 4 << 20
	// writeOverhead is the memory that an unconfirmed event needs besides its bytes, mostly for its goroutine.
	writeOverhead = 16 << 10
)

// pipeline sends the events of a batch to the backend in order, and collects their confirmations together. Each event has a goroutine,
// which starts only when the previous event is sent. So the request and its body are never used concurrently.
type pipeline struct {
	x    *exchange
	body *body

	unconfirmed    []*write
	bytes, charged int64
	repeats        int
	turn           *backend.Turn // of the last unconfirmed event
	failed         *write        // the first write that has failed
}

// write is the storing of one event of a batch.
type write struct {
	request
	ctx    context.Context
	index  int
	event  *event.Event
	repeat bool
	err    error
	done   chan struct{}
}

func (w *write) Context() context.Context { return w.ctx }

// send returns when e is on its way or stored. It sends nothing once a failure is known.
func (p *pipeline) send(index int, e *event.Event) {
	size := 2*int64(event.RecordSize(e)) + writeOverhead // the backend makes a copy
	if len(p.unconfirmed) > 0 && (p.mustFollow(e) || !p.reserve(size)) {
		if p.confirm(); p.failed != nil {
			return
		}
	}
	sent, x := make(chan struct{}), *p.x
	w := &write{request: x.request, index: index, event: e, done: make(chan struct{})}
	ctx, turn := p.turn.Next(x.request.Context())
	w.ctx, p.turn = backend.Pipelined(ctx, sync.OnceFunc(func() { close(sent) })), turn
	x.request, p.unconfirmed = w, append(p.unconfirmed, w)
	go func() {
		w.err = panics.Contain(x.Dispatcher.Logger, func() error { return x.enter(e, p.body, wish{wait: -1}, nil) }, "channel", x.channel.LogName())
		w.repeat = x.repeat
		close(w.done)
		turn.End(w.err)
	}()
	select {
	case <-sent:
	case <-w.done:
		if w.err != nil {
			p.confirm()
		}
	}
}

// mustFollow reports whether e must wait for the confirmations, because it could otherwise overtake an event whose write is repeated.
func (p *pipeline) mustFollow(e *event.Event) bool {
	key := e.Get("partitionkey")
	ordered := key != "" && (p.x.channel.Ordered || p.x.channel.Broker)
	return slices.ContainsFunc(p.unconfirmed, func(w *write) bool {
		// The first event goes alone, so that no pipeline builds up during an outage. Of two duplicates, the earlier event must run.
		return w.index == 0 || ordered && w.event.Get("partitionkey") == key || w.event.ID == e.ID && w.event.Source == e.Source
	})
}

// reserve reports whether there is memory for one more unconfirmed event.
func (p *pipeline) reserve(size int64) bool {
	need := p.bytes + size
	if need > pipelineBytes || need > p.charged && !p.body.upload.Take(need-p.charged) {
		return false
	}
	p.bytes, p.charged = need, max(need, p.charged)
	return true
}

// confirm waits for all unconfirmed events.
func (p *pipeline) confirm() {
	for _, w := range p.unconfirmed {
		if <-w.done; w.err != nil && p.failed == nil {
			p.failed = w
		}
		if w.repeat {
			p.repeats++
		}
	}
	p.unconfirmed, p.bytes, p.turn = nil, 0, nil
}
