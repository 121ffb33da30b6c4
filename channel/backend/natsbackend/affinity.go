package natsbackend

import (
	"bytes"
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A member with a backend.Affinity ignores the assignment of spread.go. The preferred process writes a request to the catalog while it
// waits for the lease, and any other leader that finds the request hands the lease over. Without a request the lease stays where it is, so
// a log keeps its leader if the preferred process cannot take it. Older releases neither write nor read requests.

// requestTTL is how long a request lasts, and how long a former leader leaves the lease to the process that has asked.
const requestTTL = 4 * time.Second

// handover is used only by the goroutine of order.run.
type handover struct {
	request   *lease
	answered  uint64 // the latest request that we have yielded to; a killed server may restore a request and never expire it
	awayUntil time.Time
}

func (o *order) requestLease() *lease {
	if o.handover.request == nil {
		o.handover.request = o.m.b.newLease("wanted."+o.m.consumer, requestTTL)
	}
	return o.handover.request
}

// target returns nil for an embedded server, which has no other process.
func (o *order) target() *backend.AffinityTarget {
	if o.m.b.config.Server != nil {
		return nil
	}
	return o.m.affinity.Target()
}

func (o *order) leavesToOther() bool {
	if to := o.target(); to != nil {
		return time.Now().Before(o.handover.awayUntil) && !to.LedHere()
	}
	return o.share.leavesToOther()
}

// askForLease is called after an attempt to take the lease has failed.
func (o *order) askForLease() {
	if to := o.target(); to != nil && o.phase.Load() == waiting && to.LedHere() && time.Until(o.requestLease().until) < requestTTL/2 {
		_ = o.requestLease().acquire(o.ctx) // the next poll tries again
	}
}

func (o *order) mayYield() bool {
	to := o.target()
	if to == nil {
		return o.share.mayYield()
	}
	request := o.requestLease()
	if request.held() {
		request.release(o.ctx)
	}
	if to.LedHere() || time.Now().Before(o.share.keepUntil) {
		return false
	}
	ctx, cancel := context.WithTimeout(o.ctx, o.lease.ttl/8) // the lease must be renewed in time
	defer cancel()
	c := request.c
	m, err := ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return c.stream.GetLastMsgForSubject(ctx, request.subject)
	})
	if err != nil || m.Sequence == o.handover.answered || len(m.Data) == 0 || bytes.Equal(m.Data, request.holder) {
		return false
	}
	o.handover.answered, o.handover.awayUntil = m.Sequence, time.Now().Add(requestTTL)
	return true
}
