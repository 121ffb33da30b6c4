package payload

import (
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A claim signed with an unknown key is not honored, because anyone who can write to a log could have forged it. But it is copied
// unchanged to the event's next record, so that it becomes valid if the key is restored.

// otherKeyError reports an unknown signing key. It wraps flow.ErrOtherKey, or event.ErrPayloadGone when returned from a read.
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

// brokerOf returns the Broker of a Trigger's log, or "" for any other log. A claim in a Trigger's log may name that Broker as its
// owner, because a claim signed with an unknown key cannot be re-signed for the Trigger.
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

// awaitsKey reports whether a claim in a record of log would be valid if its signing key were restored.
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
