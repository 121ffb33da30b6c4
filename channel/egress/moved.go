package egress

import (
	"context"
	"sync/atomic"
	"time"
)

// perByte is the most time that data takes to move, for each byte: 16 MB/s. Where it takes longer, the step
// works on the data as it comes or goes.
const perByte = 60 * time.Nanosecond

// moving returns the part of a time that went into moving n bytes.
func moving(took time.Duration, n int64) time.Duration {
	return max(0, min(took, time.Duration(n)*perByte))
}

// upload follows the writing of a request.
type upload struct {
	began, ended atomic.Int64  // Unix ns
	whole        atomic.Bool   // it has ended without an error
	wake         chan struct{} // after ended was set; it has room for one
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

// await returns when the request has been written or has broken off. It returns an error if ctx has ended it.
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

// took returns the time until the request was written, or until now if it still is.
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

// size returns the bytes of data that a response had; 0 if it was no event.
func (t *replyBody) size() int64 {
	if t.reply != nil {
		return t.reply.Size()
	}
	return int64(len(t.data))
}
