package swapbackend

import (
	"context"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// reading is the set of underlying subscriptions, one per backend, that a subscription receives from. Usually there is only one.
type reading struct {
	feeds []*feed
	ctx   context.Context // canceled when this reading is replaced or the subscription is closed
	end   context.CancelFunc

	// When reading from several backends, one goroutine per backend forwards its deliveries to the "out" channel.
	running sync.WaitGroup
	out     chan *backend.Delivery
	failing sync.Once
	failed  chan struct{} // closed after err is set
	err     error
}

func (r *reading) receive(ctx context.Context) (*backend.Delivery, error) {
	if len(r.feeds) == 1 {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(r.ctx, cancel)()
		d, err := r.feeds[0].sub.Receive(ctx)
		if err == nil {
			r.feeds[0].received(d)
		}
		return d, err
	}
	select {
	case d := <-r.out:
		return d, nil
	case <-r.failed:
		return nil, r.err
	case <-r.ctx.Done():
		return nil, context.Cause(r.ctx)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (r *reading) fail(err error) {
	r.failing.Do(func() {
		r.err = err
		close(r.failed)
	})
}
