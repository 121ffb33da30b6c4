package egress

import (
	"context"
	"sync/atomic"
	"time"
)

// perByte is the longest that we expect the transfer of one byte to take (about 16 MB/s). Time beyond that is blamed on the step.
const perByte = 60 * time.Nanosecond

// moving estimates the pure transfer time within an upload or download of n bytes. The measured duration may include waiting for the step,
// so it is capped at what a slow network would need.
func moving(took time.Duration, n int64) time.Duration {
	return max(0, min(took, time.Duration(n)*perByte))
}

// upload tracks the progress of writing a request.
type upload struct {
	began, ended atomic.Int64  // Unix ns
	whole        atomic.Bool   // the upload ended without an error
	wake         chan struct{} // signalled after ended is set; capacity 1
}

func newUpload() *upload { return &upload{wake: make(chan struct{}, 1)} }

func (u *upload) begin() {
	u.ended.Store(0)
	u.began.Store(time.Now().UnixNano())
}

func (u *upload) end(err error) {
	u.whole.Store(err == nil)
	u.ended.Store(time.Now().UnixNano())
	select {
	case u.wake <- struct{}{}:
	default:
	}
}

// await blocks until the upload completes or fails. It returns an error only if ctx ended before the upload completed.
func (u *upload) await(ctx context.Context) error {
	for u.ended.Load() == 0 && ctx.Err() == nil {
		select {
		case <-u.wake:
		case <-ctx.Done():
		}
	}
	if u.whole.Load() {
		return nil
	}
	return context.Cause(ctx)
}

// took returns the duration of the upload, or the time elapsed so far if it is still running.
func (u *upload) took() time.Duration {
	began, ended := u.began.Load(), u.ended.Load()
	switch {
	case began == 0:
		return 0
	case ended == 0:
		ended = time.Now().UnixNano()
	}
	return time.Duration(ended - began)
}

// size returns the size of the response's data in bytes, or 0 if the body was skipped.
func (t *replyBody) size() int64 {
	if t.reply != nil {
		return t.reply.Size()
	}
	return int64(len(t.data))
}
