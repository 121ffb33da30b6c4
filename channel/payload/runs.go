package payload

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A workflow's run has claims of its own, within its data: see channel/internal/workflows/runfiles.

// RunRenewer renews the claims within a stored run, for a new record of c.
type RunRenewer interface {
	RenewRun(ctx context.Context, c *flow.Channel, run *event.Event) (*event.Event, error)
}

// ClaimOf returns the claim to p if that is stored, and whether other records may refer to it.
func ClaimOf(p event.Payload) (_ claimcheck.Claim, shared, stored bool) {
	c, stored := p.(*claimed)
	if !stored {
		return claimcheck.Claim{}, false, false
	}
	return c.claim, c.shared.Load() || c.retained.Load(), true
}

// Claimed returns the payload of a claim. If that is only lent, no event that gets it has it deleted.
func (c *Claims) Claimed(claim claimcheck.Claim, lent bool) event.Payload {
	p := &claimed{claims: c, claim: claim, lent: lent}
	p.shared.Store(lent)
	return p
}
