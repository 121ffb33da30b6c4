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

// Startup has no time limit while it makes progress. After a kill, the embedded server reads its whole log, which takes minutes
// on a slow machine. /readyz and log messages report the progress.

// progressInterval is the minimum time between two log messages about startup progress.
const progressInterval = 10 * time.Second

// progress tracks and logs the progress of startup.
type progress struct {
	logger *slog.Logger
	text   atomic.Pointer[string]
	next   atomic.Int64 // earliest time of the next log message, in Unix nanoseconds
}

func newProgress(logger *slog.Logger) *progress {
	p := &progress{logger: logger}
	p.next.Store(time.Now().Add(progressInterval).UnixNano())
	return p
}

func (p *progress) String() string {
	if text := p.text.Load(); text != nil {
		return *text
	}
	return ""
}

func (p *progress) report(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	p.text.Store(&text)
	now, next := time.Now(), p.next.Load()
	if now.UnixNano() >= next && p.next.CompareAndSwap(next, now.Add(progressInterval).UnixNano()) {
		p.logger.Info("still starting", "progress", text)
	}
}

// end turns off the "still starting" messages, which would otherwise reappear when a later reload creates channels.
func (p *progress) end() { p.next.Store(math.MaxInt64) }

// reading reports how many bytes of its log the embedded server has read so far.
func (p *progress) reading(read, of int64) {
	const mib = 1 << 20
	p.report("about %d of %d MiB of the log read", read/mib, of/mib)
}

// ensuring reports how many channels have their logs so far.
func (p *progress) ensuring(done, of int64) { p.report("%d of %d channels have their logs", done, of) }

// begin applies the files for the first time. A backend may time out when it creates thousands of channels at once, so this is
// retried for as long as each attempt completes more channels than the last.
func (p *process) begin(ctx context.Context) error {
	return retryWhileProgressing(ctx, p.reconciler.ensured.Load, func() error {
		err := p.reload(ctx, p.set)
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			p.Logger.Warn("a backend has not answered in time", "progress", p.progress, "error", err)
		}
		return err
	})
}

// retryWhileProgressing calls try() again after each timeout, as long as the result of done() keeps growing.
func retryWhileProgressing(ctx context.Context, done func() int64, try func() error) error {
	for best := int64(-1); ; {
		err := try()
		now := done()
		if err == nil || ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) || now <= best {
			return err
		}
		best = now
	}
}
