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

// otherKeyError means that we lack the key that signed a payload reference. kind is event.ErrPayloadGone if the error comes from reading
// the payload, and flow.ErrOtherKey otherwise.
type otherKeyError struct{ kind error }

func (e otherKeyError) Unwrap() error { return e.kind }

func (otherKeyError) Error() string {
	return "the claim to its data was signed with another key: bring that key back (--key, or the Secret sidestep-signing) and redrive it"
}

// OtherKey returns a flow.ErrOtherKey if the claim to p was signed with a key that we lack, and otherwise nil.
func OtherKey(p event.Payload) error {
	if l, _ := p.(lost); l.header != "" {
		return otherKeyError{flow.ErrOtherKey}
	}
	return nil
}

// brokerOf returns the Broker of a Trigger's log, or "" for any other log. A Trigger's record may hold a payload reference that is still
// signed for the Broker. That happens if the signing key was unknown when the event was routed, so that we could not re-sign it.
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

// encodeOfOtherKey implements Encode for an event whose claim was signed with an unknown key.
func (x *Codec) encodeOfOtherKey(ctx context.Context, c *flow.Channel, e *event.Event, p lost, headers []backend.Header) (backend.Record, error) {
	if !x.awaitsKey(p.header, c.LogName()) {
		return backend.Record{}, p.why
	}
	if err := x.Claims.room.RenewOfOtherKey(ctx, p.header); err != nil {
		return backend.Record{}, Error(err)
	}
	return x.record(e, append(headers, backend.Header{Name: claimHeader, Value: p.header}, backend.Header{Name: sharedHeader, Value: "1"})), nil
}
