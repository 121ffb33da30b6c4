package natsbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// An older process is one that needs interest retention: see retention.go. It does not announce itself, but leaves two traces:
//
//   - Its connection has the name olderConnection. That shows even an idle process, if the user may list the account's connections.
//   - It makes the anchor's consumer in each stream that it uses, and makes it again when we have deleted it.
//
// Whoever finds a trace notes in the catalog until when older processes are expected, so that all processes agree.

const (
	olderConnection    = "sidestep"
	trimmingConnection = "sidestep format 6"
	// listConnections is answered by each server, with the connections of the asking user's account.
	listConnections = "$SYS.REQ.ACCOUNT.PING.CONNZ"
)

func (c *Config) connectionName() string {
	if c.trims() {
		return trimmingConnection
	}
	return olderConnection
}

// olderHold returns how long older processes are expected after their last trace. It covers a restart or a new connection.
func (b *Backend) olderHold() time.Duration { return 3 * b.config.AckWait }

// wantedRetention returns the retention that replicated streams are to have now.
func (b *Backend) wantedRetention(ctx context.Context) (jetstream.RetentionPolicy, error) {
	c := b.catalog
	m, err := ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return c.stream.GetLastMsgForSubject(ctx, b.names.olderNote())
	})
	if err != nil && !errors.Is(err, jetstream.ErrMsgNotFound) {
		return 0, adminError("read catalog", err)
	}
	var until time.Time
	if err == nil && until.UnmarshalText(m.Data) == nil && time.Now().Before(until) {
		return jetstream.InterestPolicy, nil
	}
	return jetstream.LimitsPolicy, nil
}

// expectOlder notes that older processes may run for some time from now on.
func (b *Backend) expectOlder(ctx context.Context, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, b.config.RequestTimeout)
	defer cancel()
	_, err := b.js.Publish(ctx, b.names.olderNote(), []byte(time.Now().Add(within).UTC().Format(time.RFC3339Nano)))
	return adminError("write catalog", err)
}

// ensureOlderNote writes the first note. Streams that are there before it were made by older processes, which may still run.
func (b *Backend) ensureOlderNote(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, b.config.RequestTimeout)
	defer cancel()
	if revision, err := b.catalog.revisionOf(ctx, b.names.olderNote()); err != nil || revision != 0 {
		return err
	}
	stream, err := anyStream(ctx, b.js, b.names.logSubject(">"))
	if err != nil {
		return adminError("list streams", err)
	}
	var until []byte
	if stream != "" {
		until = time.Now().Add(b.olderHold()).UTC().AppendFormat(nil, time.RFC3339Nano)
	}
	_, err = b.catalog.put(ctx, b.names.olderNote(), until, 0)
	if errors.Is(err, errConflict) || errors.Is(err, backend.ErrFull) { // a full broker needs processes that drain it
		return nil
	}
	return err
}

// findOlder looks for traces of older processes, and notes what it finds. An idle process does no harm, so it is looked for only
// while a conversion is pending.
func (b *Backend) findOlder(ctx context.Context, streams map[*shard]*jetstream.StreamInfo, pending bool) error {
	if pending && b.olderIsConnected(ctx) {
		return b.expectOlder(ctx, b.olderHold())
	}
	for s, i := range streams {
		anchor, err := b.consumerInfo(ctx, s.number, anchorConsumer)
		if errors.Is(err, backend.ErrNotFound) {
			continue
		}
		if err == nil {
			err = b.expectOlder(ctx, b.olderHold())
		}
		// A young consumer stays, so that a busy older process need not make it again and again.
		if err == nil && anchor.TimeStamp.Sub(anchor.Created) > b.olderHold()/2 {
			err = b.js.DeleteConsumer(ctx, i.Config.Name, anchorConsumer)
		}
		if err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return adminError("look for older processes", err)
		}
	}
	return nil
}

// olderIsConnected reports whether a server lists the connection of an older process.
func (b *Backend) olderIsConnected(ctx context.Context) bool {
	if b.mayNotList.Load() {
		return false
	}
	answers, err := b.nc.SubscribeSync(b.nc.NewInbox())
	if err != nil {
		return false
	}
	defer func() { _ = answers.Unsubscribe() }()
	// The filter leaves out the connections of most other programs, which may be too many for one answer.
	if b.nc.PublishRequest(listConnections, answers.Subject, fmt.Appendf(nil, `{"filter_subject":%q}`, elections)) != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // the number of servers is unknown
	defer cancel()
	for {
		m, err := answers.NextMsgWithContext(ctx)
		if err != nil {
			return false
		}
		type connection struct{ Name string }
		var answer struct {
			Data struct{ Connections []connection }
		}
		if json.Unmarshal(m.Data, &answer) == nil && slices.Contains(answer.Data.Connections, connection{olderConnection}) {
			return true
		}
	}
}
