package payload

import (
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A payload reference (claim) with an unknown signing key may be forged, so we do not follow it. We do copy it to the event's next record,
// so that it works again if the key is restored.

// otherKeyError means that we lack the key that signed a payload reference. It wraps event.ErrPayloadGone or flow.ErrOtherKey.
type otherKeyError struct{ kind error }

func (e otherKeyError) Unwrap() error { return e.kind }

func (otherKeyError) Error() string {
	return "the claim to its data was signed with another key: bring that key back (--key, or the Secret sidestep-signing) and redrive it"
}

// OtherKey returns a flow.ErrOtherKey if p is unreadable because we lack the key that signed its reference, and nil otherwise.
func OtherKey(p event.Payload) error {
	if l, _ := p.(lost); l.header != "" {
		return otherKeyError{flow.ErrOtherKey}
	}
	return nil
}

// brokerOf returns the Broker of a Trigger's log, or "" for any other log.
//
// Routing an event to a Trigger normally re-signs its payload reference for the Trigger's log. That is impossible while the original key is
// missing. Callers therefore also accept references that are signed for the Broker.
func (x *Codec) brokerOf(log string) string {
	if c := x.Tables.Current().ByLog(ownerOf(log)); c != nil && c.Trigger != nil {
		return c.Trigger.Broker
	}
	return ""
}

func (x *Codec) parseClaim(header, log string) (claimcheck.Claim, error) {
	claim, err := x.Claims.room.ParseHeader(header, ownerOf(log))
	if errors.Is(err, claimcheck.ErrOwner) {
		if broker := x.brokerOf(log); broker != "" {
			return x.Claims.room.ParseHeader(header, broker)
		}
	}
	return claim, err
}

// awaitsKey reports whether a payload reference (claim) read from the given log is invalid only because we lack the key that signed it.
func (x *Codec) awaitsKey(header, log string) bool {
	owner, ok := x.Claims.room.OtherKeyOwner(header)
	return ok && (owner == ownerOf(log) || owner == x.brokerOf(log))
}

// encodeOfOtherKey encodes an event whose payload reference was signed with a key that we lack. It copies the reference unchanged, so that
// it works again if the key is restored.
func (x *Codec) encodeOfOtherKey(ctx context.Context, c *flow.Channel, e *event.Event, p lost, headers []backend.Header) (backend.Record, error) {
	if !x.awaitsKey(p.header, c.LogName()) {
		return backend.Record{}, p.why
	}
	if err := x.Claims.room.RenewOfOtherKey(ctx, p.header); err != nil {
		return backend.Record{}, Error(err)
	}
	return x.record(e, append(headers, backend.Header{Name: claimHeader, Value: p.header}, backend.Header{Name: sharedHeader, Value: "1"})), nil
}
