package payload

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A stored workflow run can refer to payloads (its files) from inside its data, not just from a header. See
// channel/internal/workflows/runfiles.

// RenewAttribute is set on a stored run that has files. It holds the Unix time at which the files are due for renewal, so that
// this can be checked without parsing the run.
const RenewAttribute = "sidesteprenew"

// RunRenewer extends the lifetime of a stored workflow run's files, before the run is written to channel c.
type RunRenewer interface {
	RenewRun(ctx context.Context, c *flow.Channel, run *event.Event) (*event.Event, error)
}

// ClaimOf returns the claim for p, whether other records may refer to p, and whether p is in the store.
func ClaimOf(p event.Payload) (_ claimcheck.Claim, shared, stored bool) {
	c, stored := p.(*claimed)
	if !stored {
		return claimcheck.Claim{}, false, false
	}
	return c.claim, c.shared.Load() || c.retained.Load(), true
}

// Claimed returns the payload for a claim. If lent is true, the caller keeps owning the payload, and events never delete it.
func (c *Claims) Claimed(claim claimcheck.Claim, lent bool) event.Payload {
	p := &claimed{claims: c, claim: claim, lent: lent}
	p.shared.Store(lent)
	return p
}
