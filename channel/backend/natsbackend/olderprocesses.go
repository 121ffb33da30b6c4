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

// An "older process" runs a release that needs interest retention (see retention.go). It can be detected in two ways:
//
//   - Its connection is named just "sidestep". This reveals even an idle process, if we may list the account's connections.
//   - It creates a consumer named "anchor" in each stream that it uses, and recreates that consumer after we delete it.
//
// A process that detects an older one stores a deadline in the catalog. Until that deadline, all processes assume that older ones
// are running.

const (
	olderConnection    = "sidestep"
	trimmingConnection = "sidestep format 6"
	// listConnections is the subject on which each server lists the connections of the requester's account.
	listConnections = "$SYS.REQ.ACCOUNT.PING.CONNZ"
)

func (c *Config) connectionName() string {
	if c.trims() {
		return trimmingConnection
	}
	return olderConnection
}

// olderHold returns how long we assume that a process of an older release is still running after we last detected it. The time is
// long enough for that process to restart or reconnect.
func (b *Backend) olderHold() time.Duration { return 3 * b.config.AckWait }

// wantedRetention returns the retention policy that replicated streams should currently use.
func (b *Backend) wantedRetention(ctx context.Context) (jetstream.RetentionPolicy, error) {
	m, err := b.catalog.last(ctx, b.names.olderNote())
	if err != nil {
		return 0, adminError("read catalog", err)
	}
	var until time.Time
	if until.UnmarshalText(m.Data) == nil && time.Now().Before(until) {
		return jetstream.InterestPolicy, nil
	}
	return jetstream.LimitsPolicy, nil
}

// expectOlder records in the catalog that processes of an older release may be running for the given duration.
func (b *Backend) expectOlder(ctx context.Context, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, b.config.RequestTimeout)
	defer cancel()
	_, err := b.js.Publish(ctx, b.names.olderNote(), []byte(time.Now().Add(within).UTC().Format(time.RFC3339Nano)))
	return adminError("write catalog", err)
}

// ensureOlderNote creates the catalog entry that says "an older Sidestep release may be running until this time". Older releases do not
// write that entry. So if we find streams but no entry, we assume that an older release created them and will run for a little longer.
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
	if errors.Is(err, errConflict) || errors.Is(err, backend.ErrFull) { // start even if the broker is full, so that we can drain it
		return nil
	}
	return err
}

// findOlder checks whether an older Sidestep release is still running, and if so records that in the catalog. It looks for a consumer that
// only older releases create.
//
// An idle process may not have created that consumer. So pass pending=true before changing a stream's retention: findOlder then also
// searches the server's list of connections.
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
		// This consumer may be left over from a process that has exited. To find out, delete it: a running process would recreate it. Leave
		// a recently created consumer alone, so that it is not deleted and recreated all the time.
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
	// List only connections that subscribe to election advisories, as Sidestep does. The full list may not fit in one answer.
	if b.nc.PublishRequest(listConnections, answers.Subject, fmt.Appendf(nil, `{"filter_subject":%q}`, elections)) != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // collect replies for a fixed time, as the number of servers is unknown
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
