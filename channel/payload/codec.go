package payload

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// claimHeader replaces the data in a record whose payload is in the payload store. Its value is a signed claim that is valid only
// for the record's channel.
const claimHeader = "sidestep-claim"

// sharedHeader marks a record whose payload may have other references, because several subscriptions forward it or it is
// retained. Acking such a record does not delete the payload; that is left to the sweeper.
const sharedHeader = "sidestep-claim-shared"

// HeaderSize is the maximum number of bytes that the payload headers add to a record.
const HeaderSize = len(claimHeader) + claimcheck.MaxHeader + 4 + len(sharedHeader) + 1 + 4

// Codec converts between events and records. In a record, a stored payload is represented by a claim, and the event's
// flow.Context by a header.
type Codec struct {
	Claims *Claims // may be nil
	Signer *flow.Signer
	Tables *flow.Tables
	Logger *slog.Logger
	// MaxRecordBytes is the backend's record size limit, or 0 if unknown.
	MaxRecordBytes int
	// Runs, if set, renews the payloads that a stored workflow run refers to.
	Runs RunRenewer
}

// Decode returns the event in a record of log.
func (x *Codec) Decode(rec *backend.Record, log string) (*event.Event, error) {
	e, err := event.FromRecord(rec)
	if err == nil {
		x.Attach(rec, log, e)
	}
	return e, err
}

// ownerOf returns the channel that a log belongs to, such as "ns/c" for the side log "ns/c//<uid>/dead-letters".
func ownerOf(log string) string {
	namespace, rest, _ := strings.Cut(log, "/")
	name, _, _ := strings.Cut(rest, "/")
	return namespace + "/" + name
}

// Attach sets e's Payload and flow.Context from the headers of rec, which was read from log.
func (x *Codec) Attach(rec *backend.Record, log string, e *event.Event) {
	x.readClaim(rec, log, e)
	x.readContext(rec, log, e)
}

// readClaim sets e.Payload if the record refers to data in the payload store. If the reference is invalid and the record has no data of its
// own, reading e.Payload fails. That keeps the event from being delivered empty.
func (x *Codec) readClaim(rec *backend.Record, log string, e *event.Event) {
	value := flow.HeaderValue(rec, claimHeader)
	if value == "" {
		return
	}
	if x.Claims == nil {
		e.Payload = lost{why: fmt.Errorf("%w: no claim check is configured", event.ErrPayloadUnavailable)}
		return
	}
	claim, err := x.parseClaim(value, log)
	switch {
	case err == nil:
		p := &claimed{claims: x.Claims, claim: claim}
		several, retains := x.sharing(log)
		p.shared.Store(flow.HeaderValue(rec, sharedHeader) != "" || several)
		p.retained.Store(retains)
		e.Payload, e.Data = p, nil
	case len(e.Data) == 0 && x.awaitsKey(value, log):
		e.Payload = lost{why: otherKeyError{event.ErrPayloadGone}, header: strings.Clone(value)}
	case len(e.Data) == 0:
		e.Payload = lost{why: fmt.Errorf("%w: %w", event.ErrPayloadGone, err)}
	default:
		x.Logger.Warn("ignoring a claim", "log", log, "event", e.ID, "source", e.Source, "error", err)
	}
}

// sharing reports whether a channel's records may be read by several steps, and whether it retains delivered events.
func (x *Codec) sharing(log string) (several, retains bool) {
	v := x.Tables.Hold()
	defer v.Release()
	c := v.ByLog(log)
	return c == nil || severalSteps(c), c != nil && c.Retain > 0
}

// severalSteps reports whether the records of c may be for more than one step.
func severalSteps(c *flow.Channel) bool { return c.Shared || c.Broker || len(c.Subscriptions) > 1 }

// Encode returns e as a record for channel c's log. It extends the payload's lifetime to cover that of the new record.
func (x *Codec) Encode(ctx context.Context, c *flow.Channel, e *event.Event, extra ...backend.Header) (backend.Record, error) {
	extra, err := x.appendContext(ctx, extra, c, e, flow.InRecord)
	if err == nil && e.Type == flow.StoredRunType && x.Runs != nil {
		e, err = x.Runs.RenewRun(ctx, c, e)
	}
	if err != nil {
		return backend.Record{}, err
	}
	if e.Payload == nil {
		return x.record(e, extra), nil
	}
	if p, _ := e.Payload.(lost); p.header != "" {
		return x.encodeOfOtherKey(ctx, c, e, p, extra)
	}
	p, ok := e.Payload.(*claimed)
	if !ok {
		return backend.Record{}, fmt.Errorf("%w: it has no claim", event.ErrPayloadGone)
	}
	claim, err := p.claims.room.Carry(ctx, p.claim, ownerOf(c.LogName()))
	if err != nil {
		return backend.Record{}, Error(err)
	}
	value, err := p.claims.room.Header(claim)
	if err != nil {
		return backend.Record{}, err
	}
	extra = append(extra, backend.Header{Name: claimHeader, Value: value})
	if p.shared.Load() || p.retained.Load() || severalSteps(c) {
		extra = append(extra, backend.Header{Name: sharedHeader, Value: "1"})
	}
	return x.record(e, extra), nil
}

// record builds the record for e. If the record is too large for the backend, it leaves out the header that identifies e's run. The event
// then starts a new run, which is better than losing it.
func (x *Codec) record(e *event.Event, headers []backend.Header) backend.Record {
	r := event.ToRecord(e, headers...)
	if x.MaxRecordBytes > 0 && r.Size() > x.MaxRecordBytes {
		flow.DropRun(&r)
	}
	return r
}
