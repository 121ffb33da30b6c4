package payload

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A stored workflow run can refer to payloads (its files) from inside its data, not just from a header. See
// channel/internal/workflows/runfiles.

// RenewAttribute is set on a stored workflow run that has files in the payload store. It holds the Unix time at which their lifetime must
// next be extended, so that this can be checked without parsing the run.
const RenewAttribute = "sidesteprenew"

// RunRenewer extends the lifetime of a stored workflow run's files, before the run is written to channel c.
type RunRenewer interface {
	RenewRun(ctx context.Context, c *flow.Channel, run *event.Event) (*event.Event, error)
}

// ClaimOf returns p's reference into the payload store, or stored=false if it has none. shared=true means that other records may use p.
func ClaimOf(p event.Payload) (_ claimcheck.Claim, shared, stored bool) {
	c, stored := p.(*claimed)
	if !stored {
		return claimcheck.Claim{}, false, false
	}
	return c.claim, c.shared.Load() || c.retained.Load(), true
}

// Claimed returns an event.Payload that reads the stored data behind a claim. A payload is normally deleted after its event is acked. Pass
// lent=true to prevent that.
func (c *Claims) Claimed(claim claimcheck.Claim, lent bool) event.Payload {
	p := &claimed{claims: c, claim: claim, lent: lent}
	p.shared.Store(lent)
	return p
}
