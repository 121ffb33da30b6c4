package backends

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

const (
	// openTimeout limits how long opening a backend may take.
	openTimeout  = 30 * time.Second
	closeTimeout = 5 * time.Second
)

// Pool opens backends and adds them to a swapbackend.Backend under their Spec IDs. It also closes the unused ones. Only Dial,
// Watch, Away and AnyAway are safe for concurrent use.
type Pool struct {
	Swap   *swapbackend.Backend
	open   Open
	logger *slog.Logger
	warned map[string]bool // the unused backends that Keep could not close

	mu     sync.Mutex
	silent map[string]*outage // keyed by Spec ID
}

// NewPool creates an empty Pool. The caller must close swap.
func NewPool(swap *swapbackend.Backend, open Open, logger *slog.Logger) *Pool {
	return &Pool{Swap: swap, open: open, logger: logger, warned: make(map[string]bool)}
}

// Add opens a backend unless it is already open. Event data of up to threshold bytes is stored in the record itself, so Add fails if the
// backend cannot take records that large.
func (p *Pool) Add(ctx context.Context, s Spec, threshold int64) error {
	id := s.ID()
	if p.Swap.Member(id) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	m, err := p.open(ctx, s, p.logger.With("backend", id))
	if err != nil {
		return fmt.Errorf("open backend %s: %w", id, err)
	}
	if err := fits(m, threshold); err != nil {
		return errors.Join(fmt.Errorf("open backend %s: %w", id, err), m.Close(ctx))
	}
	if err := p.Swap.Add(id, m); err != nil { // p.Swap has been closed in the meantime
		return errors.Join(fmt.Errorf("open backend %s: %w", id, err), m.Close(ctx))
	}
	return nil
}

// Fits returns an error if any open backend cannot store a record whose data is as large as the given threshold, in bytes.
func (p *Pool) Fits(threshold int64) error {
	for _, id := range p.Swap.Members() {
		if m := p.Swap.Member(id); m != nil {
			if err := fits(m, threshold); err != nil {
				return fmt.Errorf("backend %s: %w", id, err)
			}
		}
	}
	return nil
}

// Keep closes the backends that are no longer needed. A backend stays open if used(id) returns true, or if it still stores a log.
func (p *Pool) Keep(ctx context.Context, used func(id string) bool) {
	for _, id := range p.Swap.Members() {
		if used(id) {
			delete(p.warned, id)
			continue
		}
		// Ignore cancellation: once the backend has been removed from p.Swap, nothing else would close it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		if err := p.Swap.Remove(ctx, id); err == nil {
			delete(p.warned, id)
			p.logger.Info("closed a backend that is no longer used", "backend", id)
		} else if !p.warned[id] {
			p.warned[id] = true
			p.logger.Warn("closing a backend that is no longer used", "backend", id, "error", err)
		}
		cancel()
	}
}

// Dial opens an additional connection to a backend's server. It returns false if the backend is not open or is not JetStream.
func (p *Pool) Dial(id, name string) (*nats.Conn, bool, error) {
	d, ok := p.Swap.Member(id).(interface {
		Dial(name string) (*nats.Conn, error)
	})
	if !ok {
		return nil, false, nil
	}
	c, err := d.Dial(name)
	return c, true, err
}

// errSmall means that a backend's records are too small for an event whose data is as large as claim-check.threshold.
var errSmall = errors.New("it does not take records that are large enough")

// fits returns an error if b cannot store an event whose data is as large as the given threshold, in bytes.
func fits(b backend.Backend, threshold int64) error {
	record := int64(b.Limits().MaxRecordBytes)
	maxData := record - flow.MaxAttributeBytes
	if threshold <= maxData {
		return nil
	}
	advice := "raise kafka.maxRequestBytes if it is set" // assume Kafka: only it and NATS limit the record size
	if n, ok := b.(*natsbackend.Backend); ok {
		advice = fmt.Sprintf("raise max_payload of the NATS server to %d", n.MaxPayload()+threshold-maxData)
	}
	if maxData > 0 {
		advice += fmt.Sprintf(", or lower claim-check.threshold to %d", maxData)
	}
	return fmt.Errorf("%w: it takes %d bytes, and a record has up to %d of data (claim-check.threshold) and %d of attributes: %s",
		errSmall, record, threshold, flow.MaxAttributeBytes, advice)
}
