package backends

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// downgradePause is the delay between attempts to convert a backend's streams.
const downgradePause = 5 * time.Second

// Downgrade switches the streams of the given NATS clusters back to interest retention, which older releases (storage format 5 and below)
// need. It waits while a node is down, and writes status messages to the given writer.
func Downgrade(ctx context.Context, specs map[string]Spec, open Open, progress io.Writer) error {
	converted := false
	for id, spec := range specs {
		if spec.Kind != manifest.BackendNATS || spec.NATS.Replicas < 2 {
			continue
		}
		b, err := open(ctx, spec, slog.New(slog.DiscardHandler))
		if err == nil {
			err = errors.Join(downgrade(ctx, b.(*natsbackend.Backend), progress), b.Close(context.WithoutCancel(ctx)))
		}
		if err != nil {
			return fmt.Errorf("convert the streams of backend %s: %w", id, err)
		}
		converted = true
	}
	if converted {
		fmt.Fprintln(progress, "the NATS streams have interest retention again: start the older release within an hour")
	} else {
		fmt.Fprintln(progress, "no streams to convert: config-sidestep names no NATS cluster with several replicas")
	}
	return nil
}

func downgrade(ctx context.Context, b *natsbackend.Backend, progress io.Writer) error {
	for {
		err := b.Downgrade(ctx)
		if !backend.Transient(err) {
			return err
		}
		fmt.Fprintln(progress, "waiting:", err)
		if !sleep.For(ctx, downgradePause) {
			return err
		}
	}
}
