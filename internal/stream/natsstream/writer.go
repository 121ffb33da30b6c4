package natsstream

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/mapping"
)

// JetStream's error codes for a message, and for its headers, that exceed the stream's limit.
const (
	messageTooLarge = 10054
	headersTooLarge = 10097
)

type writer struct {
	sink    *stream.Sink
	access  driver.Access
	current chan *connection // holds the connection or nil, except while a caller replaces it
	// publishOnly is set if the login may not look up streams. Only a write then notices a missing stream.
	publishOnly atomic.Bool
}

// OpenWriter implements driver.Driver.
func (Driver) OpenWriter(ctx context.Context, s *stream.Sink, a driver.Access) (driver.Writer, error) {
	w := &writer{sink: s, access: a, current: make(chan *connection, 1)}
	w.current <- nil
	if err := w.Check(ctx); err != nil { // a denied lookup ends the connection, so it must precede the writes
		w.Close()
		return nil, err
	}
	return w, nil
}

func (w *writer) Close() {
	if c := <-w.current; c != nil {
		c.nc.Close()
	}
	w.current <- nil
}

func (w *writer) connection(ctx context.Context) (c *connection, err error) {
	select {
	case c = <-w.current:
		defer func() { w.current <- c }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if c != nil {
		if c.life.Err() == nil {
			return c, nil
		}
		c.nc.Close()
	}
	return connect(ctx, &w.sink.Endpoint, w.access)
}

func (w *writer) Check(ctx context.Context) error {
	c, err := w.connection(ctx)
	if err != nil || w.publishOnly.Load() {
		return err
	}
	err = c.call(ctx, func(ctx context.Context) error {
		_, err := c.js.StreamNameBySubject(ctx, w.sink.Subject)
		return err
	})
	if errors.Is(err, nats.ErrPermissionViolation) {
		w.publishOnly.Store(true)
		return nil
	}
	return w.explain(err)
}

func (w *writer) Write(ctx context.Context, e *event.Event, idempotencyKey string) error {
	c, err := w.connection(ctx)
	if err != nil {
		return err
	}
	record, _ := mapping.Write(e, idempotencyKey)
	m := &nats.Msg{Subject: w.sink.Subject, Data: record.Data, Header: make(nats.Header, len(record.Header)+2)}
	for _, h := range record.Header {
		m.Header.Add(h.Name, h.Value)
	}
	if e.DataContentType != "" && !event.StructuredOnly(e) {
		m.Header.Set("ce-datacontenttype", e.DataContentType) // where the NATS binding has it
	}
	err = c.call(ctx, func(ctx context.Context) error {
		_, err := c.js.PublishMsg(ctx, m, jetstream.WithMsgID(idempotencyKey))
		return err
	})
	refusal, refused := errors.AsType[*jetstream.APIError](err)
	if errors.Is(err, nats.ErrMaxPayload) || refused && (refusal.ErrorCode == messageTooLarge || refusal.ErrorCode == headersTooLarge) {
		return fmt.Errorf("%w: its %d bytes exceed the server's max_payload or the stream's max_msg_size", driver.ErrRejected, m.Size())
	}
	return w.explain(err)
}

func (w *writer) explain(err error) error {
	if errors.Is(err, jetstream.ErrStreamNotFound) || errors.Is(err, jetstream.ErrNoStreamResponse) {
		return stream.Problemf(stream.TopicNotFound, "no stream stores the subject %s: create a stream, or correct the subject", w.sink.Subject)
	}
	return explain(err)
}
