package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The number of streams is configurable, because a NATS account may cap that number or require a size limit for each stream. The
// number determines each log's stream, so all processes must agree: the first one to start stores it in the catalog.

// streamCount returns how many streams there are. If the catalog has no count yet, the given count is stored first.
func (c *catalog) streamCount(ctx context.Context, wanted int) (int, error) {
	if wanted == 0 {
		wanted = shardCount
	}
	for {
		n, err := c.knownStreamCount(ctx)
		if n != 0 || err != nil {
			return n, err
		}
		_, err = c.put(ctx, c.names.streamsNote(), []byte(strconv.Itoa(wanted)), 0)
		if err == nil {
			c.fresh.Store(true)
			return wanted, nil
		}
		if !errors.Is(err, errConflict) { // on a conflict, loop to read the other process's count
			return 0, err
		}
	}
}

// knownStreamCount returns the stream count that is stored in the catalog, or 0 if no count is stored yet.
func (c *catalog) knownStreamCount(ctx context.Context) (int, error) {
	get := func(o ...jetstream.GetMsgOpt) (*jetstream.RawStreamMsg, error) {
		return ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
			return c.stream.GetMsg(ctx, 1, o...)
		})
	}
	m, err := get(jetstream.WithGetMsgSubject(c.names.streamsNote()))
	if err == nil {
		n, err := strconv.Atoi(string(m.Data))
		if err != nil || n < 1 || n > shardCount {
			return 0, fmt.Errorf("subject %s of the catalog says %.20q: want a number of streams", m.Subject, m.Data)
		}
		return n, nil
	}
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		// No count is stored. If the catalog already lists logs, they were spread over the default of shardCount streams.
		if _, err = get(jetstream.WithGetMsgSubject(c.names.prefix + ".catalog.log.>")); err == nil {
			return shardCount, nil
		}
	}
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return 0, nil
	}
	return 0, adminError("read catalog", err)
}

// catalogBytes returns the catalog's share of the total size limit.
func catalogBytes(all int64) int64 { return min(all/16, 64<<20) }

// divide splits MaxBytes among the streams.
func (b *Backend) divide(streams int) error {
	c := &b.config
	if c.Streams != 0 && c.Streams != streams {
		c.Logger.Warn("logs stay spread over as many streams as with the first start", "streams", streams, "wanted", c.Streams)
	}
	b.names.streams = streams
	if b.maxBytes = c.MaxBytesPerShard; c.MaxBytes == 0 {
		return nil
	}
	b.maxBytes = (c.MaxBytes - catalogBytes(c.MaxBytes)) / int64(streams)
	// Each stream must fit several records. An event is acked only after its reply is stored, so both need room at once.
	if minBytes := 4 * b.nc.MaxPayload(); b.maxBytes < minBytes {
		return fmt.Errorf("maxBytes leaves %d bytes for each of %d streams, and %d are needed, four times the server's max_payload: "+
			"allow more, or have fewer streams: %w", b.maxBytes, streams, minBytes, backend.ErrUnavailable)
	}
	return nil
}
