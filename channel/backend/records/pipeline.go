package records

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// pipeline moves records in order, without a round trip for each.
type pipeline struct {
	moves  *errgroup.Group
	moving sync.Map // by key, a channel that is closed when the key's record has been moved
}

// send starts a move, and returns when its record is sent. It first waits for the previous move with the same key, unless the key is
// empty, because a failed write loses its place. ctx must be the context of p.moves.
func (p *pipeline) send(ctx context.Context, key string, move func(context.Context) error) {
	if previous, has := p.moving.Load(key); has && key != "" {
		select {
		case <-previous.(chan struct{}):
		case <-ctx.Done():
			return
		}
	}
	moved := make(chan struct{})
	p.moving.Store(key, moved)
	sending, sent := context.WithCancel(ctx)
	p.moves.Go(func() error {
		err := move(backend.Pipelined(ctx, sent))
		if err == nil { // after an error, later records must wait until the group has cancelled ctx
			p.moving.Delete(key)
			close(moved)
			sent()
		}
		return err
	})
	<-sending.Done()
}
