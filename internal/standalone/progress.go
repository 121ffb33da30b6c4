package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"
)

// A start takes as long as it makes progress: after a kill a full log is read as a whole,
// which on a slow machine takes minutes. /readyz and the log say how far it is.

// sayEvery is the pause between two lines of the log about it.
const sayEvery = 10 * time.Second

// progress of a start.
type progress struct {
	logger *slog.Logger
	text   atomic.Pointer[string]
	next   atomic.Int64 // when the log is told, in Unix nanoseconds
}

func newProgress(logger *slog.Logger) *progress {
	p := &progress{logger: logger}
	p.next.Store(time.Now().Add(sayEvery).UnixNano())
	return p
}

func (p *progress) String() string {
	if text := p.text.Load(); text != nil {
		return *text
	}
	return ""
}

func (p *progress) say(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	p.text.Store(&text)
	now, next := time.Now(), p.next.Load()
	if now.UnixNano() >= next && p.next.CompareAndSwap(next, now.Add(sayEvery).UnixNano()) {
		p.logger.Info("still starting", "progress", text)
	}
}

// end silences the log: later edits make logs too, but are no start.
func (p *progress) end() { p.next.Store(math.MaxInt64) }

// reading is told how much of the log was read.
func (p *progress) reading(read, of int64) {
	const mib = 1 << 20
	p.say("about %d of %d MiB of the log read", read/mib, of/mib)
}

// ensuring is told how many channels have their logs.
func (p *progress) ensuring(done, of int64) { p.say("%d of %d channels have their logs", done, of) }

// begin applies the first set. A backend may be too slow to answer in time for thousands
// of channels at once: it is asked again for as long as there are more each time.
func (p *process) begin(ctx context.Context) error {
	return retryWhileProgressing(ctx, p.reconciler.ensured.Load, func() error {
		err := p.reload(ctx, p.set)
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			p.Logger.Warn("a backend has not answered in time", "progress", p.progress, "error", err)
		}
		return err
	})
}

// retryWhileProgressing repeats try after a timeout, unless it has come no further than before.
func retryWhileProgressing(ctx context.Context, done func() int64, try func() error) error {
	for most := int64(-1); ; {
		err := try()
		now := done()
		if err == nil || ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) || now <= most {
			return err
		}
		most = now
	}
}
