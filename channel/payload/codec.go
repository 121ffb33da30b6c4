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

// claimHeader is the internal header of a record whose data is in a store: a
// claim to it, signed, and bound to the log that it is in. The record has no data.
const claimHeader = "sidestep-claim"

// sharedHeader is on a record whose payload other records may refer to as well, as when several
// subscriptions pass it on, or it is retained. Settling such a record leaves the payload to the sweeper.
const sharedHeader = "sidestep-claim-shared"

// HeaderSize is the most that the headers for a payload add to a record.
const HeaderSize = len(claimHeader) + claimcheck.MaxHeader + 4 + len(sharedHeader) + 1 + 4

// Codec converts between events and records. A record has a claim instead of a stored payload, and its event's
// flow.Context in a header.
type Codec struct {
	Claims *Claims // may be nil
	Signer *flow.Signer
	Tables *flow.Tables
	Logger *slog.Logger
	// MaxRecordBytes is the backend's limit; 0: it is not known.
	MaxRecordBytes int
	// Runs may be nil.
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

// ownerOf returns the channel whose payloads the records of a log have. The name of a side log begins with
// its channel's, as in ns/c//uid/purpose.
func ownerOf(log string) string {
	namespace, rest, _ := strings.Cut(log, "/")
	name, _, _ := strings.Cut(rest, "/")
	return namespace + "/" + name
}

// Attach reads the claim and the context of a record of log into e.
func (x *Codec) Attach(rec *backend.Record, log string, e *event.Event) {
	x.readClaim(rec, log, e)
	x.readContext(rec, log, e)
}

// readClaim ignores a claim that is not ours if the record has data. Otherwise the payload counts as lost: delivering
// the event empty would hide the loss.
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

// sharing reports whether the records of a channel may be for more than one step, and whether
// delivered events are kept.
func (x *Codec) sharing(log string) (several, retains bool) {
	v := x.Tables.Hold()
	defer v.Release()
	c := v.ByLog(log)
	return c == nil || severalSteps(c), c != nil && c.Retain > 0
}

// severalSteps reports whether the records of c may be for more than one step.
func severalSteps(c *flow.Channel) bool { return c.Shared || c.Broker || len(c.Subscriptions) > 1 }

// Encode returns e as a record for channel c's log. Its payload is kept for as long as the record
// may be there.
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

// record leaves out the run where the record is too large with it: the event matters more.
func (x *Codec) record(e *event.Event, headers []backend.Header) backend.Record {
	r := event.ToRecord(e, headers...)
	if x.MaxRecordBytes > 0 && r.Size() > x.MaxRecordBytes {
		flow.DropRun(&r)
	}
	return r
}
