package egress

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// stalledPayload is a payload whose reads block, as with an unresponsive store. It is its own reader.
type stalledPayload struct {
	ctx                  context.Context
	reading              atomic.Bool
	reads, closedReading atomic.Int32
}

func (*stalledPayload) Size() int64 { return 10 }

func (p *stalledPayload) Open(ctx context.Context) (io.ReadCloser, error) {
	p.ctx = ctx
	return p, nil
}

func (p *stalledPayload) Read([]byte) (int, error) {
	p.reads.Add(1)
	p.reading.Store(true)
	defer p.reading.Store(false)
	<-p.ctx.Done()
	return 0, errors.New("reader is closed")
}

func (p *stalledPayload) Close() error {
	if p.reading.Load() {
		p.closedReading.Add(1)
	}
	return nil
}

// HTTP/2 closes a request's body in another goroutine when the step has answered early.
func TestAPayloadIsNotClosedWhileItIsReadNorReadAfterwards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		p := new(stalledPayload)
		m := newOutgoing(nil, &event.Event{ID: "1", Source: "/s", Type: "t", Payload: p}, Binary)
		body, err := m.open(ctx)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			_, _ = body.Read(make([]byte, 1))
			_, _ = body.Read(make([]byte, 1))
		}()
		synctest.Wait()
		err = body.Close()
		cancel()
		synctest.Wait()
		if err != nil || p.closedReading.Load() > 0 || p.reads.Load() != 1 || m.broken() != nil {
			t.Errorf("closed during %d of %d reads: %v; the store is blamed for %v", p.closedReading.Load(), p.reads.Load(), err, m.broken())
		}
	})
}
