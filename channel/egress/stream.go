package egress

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// The next step may read a large answer while the step before still writes it:
//
//	step 1 --> Send --> Stream's buffer --> Stream.Forward --> step 2
//	             |                               '-- the last byte waits for Finish
//	             '-- returns when step 1 has answered completely, as ever
//
// So step 2 never has a whole event before the caller of Send has decided that it is to get one. Until then the
// caller may Abort, and step 2 sees a request that breaks off.
//
// An answer that fits into Request.ReplyMemory stays there whole. A larger one passes through a window, and is not
// kept: Passed reports true for its event. If step 2 does not keep up, the answer goes to the spool or the payload
// store, whole or from where step 2 is, and step 2 reads on from there.

// Relay decides whether the next step reads an answer while it comes.
type Relay interface {
	// Offer is called, by the goroutine of Send, when the header of a large answer in binary mode has come. The
	// answer's Payload is s. To accept, Offer calls s.Forward. worked is how long the step has taken, without
	// the time in which the request's data moved.
	Offer(answer *event.Event, s *Stream, worked time.Duration)
	// Lend takes memory for a window of up to n bytes. size is 0 if there is no room; otherwise any goroutine may
	// call giveBack, once.
	Lend(n int64) (size int64, giveBack func())
}

// slowAnswer is for how long the next step has to bear a request whose data is still coming. If it gives up later,
// the step before may be to blame.
const slowAnswer = time.Second

// Stream is an answer that is still coming, with the attempt that forwards it to the next step. The caller of
// Forward calls Finish or Abort, once, after the Send that has offered the Stream has returned.
type Stream struct {
	buffer

	giveBack func() // the memory of the window; nil: the answer is kept whole

	cancel context.CancelCauseFunc // of the attempt; nil: there is none
	done   chan struct{}           // closed when result is set
	result Result

	finished chan struct{} // closed by Finish, after it has set called
	called   *atomic.Int64
}

func newStream(size int64) *Stream {
	s := new(Stream)
	s.size, s.changed.L = size, &s.mu
	return s
}

// Forward begins the attempt at the next step. r.Event is the offered answer, or a copy with other attributes.
// timeout counts from Finish.
func (s *Stream) Forward(ctx context.Context, sender Sender, r *Request, timeout time.Duration) {
	ctx, s.cancel = context.WithCancelCause(ctx)
	s.done, s.finished = make(chan struct{}), make(chan struct{})
	go func() {
		defer close(s.done)
		began := time.Now()
		func() {
			defer panics.AsError(&s.result.Err)
			s.result = sender.Send(ctx, r, Binary, timeout)
		}()
		failed := s.result.Err != nil
		released := s.readerEnded(failed)
		s.result.Again = failed && !released && time.Since(began) > slowAnswer
		if errors.Is(s.result.Err, panics.ErrInternal) {
			s.result.Again = true // if the next attempt panics too, its caller knows what to do with the event
		}
	}()
}

// Finish sends the last byte, and returns the outcome of the attempt. Its times count from now. called is as in
// Request.
func (s *Stream) Finish(called *atomic.Int64) Result {
	began := time.Now()
	s.called = called
	close(s.finished)
	s.release()
	res := s.await()
	since := time.Since(began)
	res.Waited, res.Moved = min(res.Waited, since), min(res.Moved, since)
	res.Again = res.Again || res.Err != nil && s.isPassed()
	return res
}

// errAborted ends an attempt whose event is not to become complete.
var errAborted = errors.New("given up before the event was complete")

// Abort ends the attempt without the last byte. The outcome is void, and only returned for the payload and the
// memory of a step that has answered early.
func (s *Stream) Abort() Result {
	s.cancel(errAborted)
	res := s.await()
	if res.Err == nil {
		res.Err = errAborted
	}
	return res
}

func (s *Stream) await() Result {
	<-s.done
	s.cancel(nil)
	if s.giveBack != nil {
		s.giveBack()
	}
	return s.result
}

// Rest returns the stored end of an answer whose beginning was not kept, or nil. The caller deletes it after Finish
// or Abort.
func (s *Stream) Rest() event.Payload {
	if !s.isPassed() {
		return nil
	}
	return s.stored
}

// withTimeout returns the context of an attempt that has just got its place at the step. The timeout does not count
// the time in which the step before still writes.
func (s *Stream) withTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-s.finished:
		case <-ctx.Done():
			return
		}
		if s.called != nil {
			s.called.Store(time.Now().UnixNano())
		}
		late := time.NewTimer(timeout)
		defer late.Stop()
		select {
		case <-late.C:
			cancel(context.DeadlineExceeded)
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}
