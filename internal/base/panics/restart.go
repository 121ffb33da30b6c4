package panics

import (
	"context"
	"log/slog"
	"time"
)

// restartPause keeps a loop that panics immediately from spinning.
const restartPause = time.Second

// Restart runs a background loop until it returns, and starts it again after each panic until ctx ends.
func Restart(ctx context.Context, log *slog.Logger, name string, loop func(context.Context)) {
	for Contain(log, func() error { loop(ctx); return nil }, "loop", name) != nil {
		select {
		case <-ctx.Done():
			return
		case <-time.After(restartPause):
		}
	}
}
