package egress

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// A large answer can be streamed to the next step while the previous step is still writing it:
//
//	step 1 --> Send --> Stream's buffer --> Stream.Forward --> step 2
//	             |                               '-- the last byte waits for Finish
//	             '-- returns when step 1 has answered completely, as it does without streaming
//
// Step 2 therefore never receives a complete event until the caller of Send decides that it should. Until then the caller may
// Abort, and step 2 sees a truncated request.
//
// An answer that fits in Request.ReplyMemory stays in memory. A larger one goes through a ring buffer, and is gone once it has been sent
// (see Passed). If step 2 reads too slowly, what is left of the answer goes to the Spooler or the payload store. Step 2 then gets the
// data from there.

// Relay decides whether to stream an answer to the next step while it is still arriving.
type Relay interface {
	// Offer is called on Send's goroutine when the header of a large binary-mode answer arrives. To stream the answer to the next step,
	// call s.Forward. The answer's Payload is s. "worked" is the step's processing time so far, not counting the upload.
	Offer(answer *event.Event, s *Stream, worked time.Duration)
	// Lend reserves up to n bytes of memory for a stream's buffer, and returns how many it got. Unless it got none, the caller must call
	// giveBack once, from any goroutine.
	Lend(n int64) (size int64, giveBack func())
}

// When we stream one step's answer to the next, a slow first step can make the second time out through no fault of its own. We assume that
// this happened if the request fails after more than slowAnswer, with its body still incomplete. It is then resent without using up a
// retry.
const slowAnswer = time.Second

// Stream pipes one step's answer to the next step while it is still arriving. After calling Forward, wait for the Send to the first step
// to return, and then call Finish or Abort exactly once.
type Stream struct {
	buffer

	giveBack func() // releases the window's memory; nil if the whole answer is buffered

	cancel context.CancelCauseFunc // cancels the forwarding attempt; nil until Forward
	done   chan struct{}           // closed when result is set
	result Result

	finished chan struct{} // closed by Finish, after it sets s.called
	called   *atomic.Int64
}

func newStream(size int64) *Stream {
	s := new(Stream)
	s.size, s.changed.L = size, &s.mu
	return s
}

// Forward starts sending the answer to the next step, in a new goroutine. Set r.Event to the event that Relay.Offer received, or to a copy
// of it with changed attributes. The timeout does not start until Finish is called.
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
			s.result.Again = true // retry without streaming; if that panics too, the caller handles it
		}
	}()
}

// Finish completes the request to the next step by sending the last byte, and waits for the response. Durations in the Result count from
// this call. If "called" is not nil, it receives the time at which the request's timeout starts, in Unix nanoseconds.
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

// errAborted is the cause with which Abort cancels the forwarding attempt.
var errAborted = errors.New("given up before the event was complete")

// Abort cancels the request to the next step before its body is complete. The step may have replied anyway, so the caller must free the
// payload and memory of any reply in the Result. The Result has no other use.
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

// Rest returns a temporary payload that the caller must delete after Finish or Abort, or nil. There is one if the next step fell behind
// partway through the stream, so that we had to store the unread data.
func (s *Stream) Rest() event.Payload {
	if !s.isPassed() {
		return nil
	}
	return s.stored
}

// withTimeout returns the context for streaming an answer to the next step. The timeout starts only when the previous step has finished
// writing (Stream.Finish).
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
