package payload

import (
	"context"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// RenewRecord extends the lifetime of a record's payloads. Call it before copying the record. The sweeper spares an expired payload only
// while records older than the expiry exist. The copy has a new timestamp, so without a renewal it could lose its payload.
//
// It returns the reference to the event's stored data, if any. Pass a nil Checkroom if the payload store is not open yet.
func RenewRecord(ctx context.Context, room *claimcheck.Checkroom, log string, rec *backend.Record) (*claimcheck.Claim, error) {
	if entered, answer, answered := flow.Disclose(rec); answered {
		if _, err := renewClaim(ctx, room, flow.HeaderValue(&answer, claimHeader), ownerOf(log)); err != nil {
			return nil, err
		}
		rec = &entered
	}
	origin := flow.StatedOrigin(rec)
	if _, err := renewClaim(ctx, room, origin.Claim, origin.Owner); err != nil {
		return nil, err
	}
	return renewClaim(ctx, room, flow.HeaderValue(rec, claimHeader), ownerOf(log))
}

// Reassign prepares rec for a move to another channel's log. It extends the payload's lifetime, and signs the payload reference for the new
// channel. It does not support records that hold both a step's input and its answer (flow.Enclose).
func Reassign(ctx context.Context, room *claimcheck.Checkroom, from, to string, rec *backend.Record) error {
	claim, err := RenewRecord(ctx, room, from, rec)
	if claim == nil {
		return err
	}
	claim.Owner, rec.Header = ownerOf(to), slices.Clone(rec.Header)
	at := slices.IndexFunc(rec.Header, func(h backend.Header) bool { return h.Name == claimHeader })
	rec.Header[at].Value, err = room.Header(*claim)
	return err
}

// renewClaim extends the lifetime of the payload that a claim header refers to. It returns only errors that are worth a retry.
func renewClaim(ctx context.Context, room *claimcheck.Checkroom, header, owner string) (*claimcheck.Claim, error) {
	switch {
	case header == "":
		return nil, nil
	case room == nil:
		return nil, fmt.Errorf("%w: it is not open yet", claimcheck.ErrUnavailable)
	}
	claim, err := room.ParseHeader(header, owner)
	if err != nil {
		return nil, room.RenewOfOtherKey(ctx, header)
	}
	if _, err := room.Carry(ctx, claim, owner); err != nil {
		return nil, err
	}
	return &claim, nil
}
