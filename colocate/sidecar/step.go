package sidecar

import (
	"context"
	"fmt"
	"math"
	"net"
	"sync/atomic"
	"time"
)

// step is one of the pod's steps, listening on a local port. Its concurrent calls are limited; further calls wait in arrival order.
type step struct {
	name      string // the step's name in reports
	address   string
	slots     chan struct{} // semaphore: one element per call in flight
	waiting   atomic.Int64
	service   atomic.Uint64 // float64 bits: average duration of a call, in seconds
	downUntil atomic.Int64  // Unix ns until which the step counts as down; 0 if it is up
}

func newStep(p Port, name string, maxInFlight int) *step {
	return &step{name: name, address: p.Address(), slots: make(chan struct{}, maxInFlight)}
}

// try takes a slot without blocking, and reports whether it got one.
func (s *step) try() bool {
	select {
	case s.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// wait waits up to d for a slot and takes it. It returns false on timeout, or if ctx ends.
func (s *step) wait(ctx context.Context, d time.Duration) bool {
	if s.try() {
		return true
	}
	if d <= 0 {
		return false
	}
	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case s.slots <- struct{}{}:
		return true
	case <-t.C:
	case <-ctx.Done():
	}
	return false
}

// downFor is how long a step is skipped after a failed dial. The next caller then probes it again.
const downFor = 250 * time.Millisecond

// markDown records that the step did not accept a connection.
func (s *step) markDown() { s.downUntil.Store(time.Now().Add(downFor).UnixNano()) }

// isDown reports whether the step is known to refuse connections. It probes the step again once downFor has passed.
func (s *step) isDown(ctx context.Context, d *net.Dialer) bool {
	until := s.downUntil.Load()
	if until == 0 {
		return false
	}
	now := time.Now()
	if now.UnixNano() < until || !s.downUntil.CompareAndSwap(until, now.Add(downFor).UnixNano()) {
		return true // too early to probe, or another caller is probing
	}
	if !s.listens(ctx, d) {
		return true
	}
	s.downUntil.Store(0)
	return false
}

func (s *step) errDown() error { return fmt.Errorf("the step at port %s takes no connections", s.name) }

// listens reports whether the step takes connections.
func (s *step) listens(ctx context.Context, d *net.Dialer) bool {
	c, err := d.DialContext(ctx, "tcp", s.address)
	if err != nil {
		return false
	}
	c.Close()
	return true
}

// leave releases a slot.
func (s *step) leave() { <-s.slots }

// weight is the weight of the latest call in the moving average of a step's call durations.
const weight = 1. / 16

// learn adds the time of an answered call to the average.
func (s *step) learn(took time.Duration) {
	for {
		old := s.service.Load()
		avg := math.Float64frombits(old)
		if old == 0 {
			avg = took.Seconds()
		}
		avg += (took.Seconds() - avg) * weight
		if s.service.CompareAndSwap(old, math.Float64bits(avg)) {
			return
		}
	}
}
