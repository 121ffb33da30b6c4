package channel

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// KeepPayloads returns a swapbackend.Config.Copying that renews the payloads of each record. Without it, a record that has waited for longer
// than their time loses them to the sweeper once it has moved. room returns nil until the payload store is open.
func KeepPayloads(room func() *claimcheck.Checkroom) func(ctx context.Context, log string, r *backend.Record) error {
	return func(ctx context.Context, log string, r *backend.Record) error {
		return runfiles.RenewRecord(ctx, room(), log, r)
	}
}
