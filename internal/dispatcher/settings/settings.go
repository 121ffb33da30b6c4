// Package settings brings the settings in config-sidestep to the engine. There is one way, for a
// standalone process and for a cluster, at the start and whenever something changes:
//
//	YAML --> manifest.Config --> Of --> replica.Settings --> Replica.Open, and later Replica.Use
//	                                                                 |
//	                                               channel.Dispatcher.Tune, colocate.Pods.SetPolicy,
//	                                               telemetry.History.SetLimits
//
// Where backends and payload stores are is not here: internal/dispatcher/backends and internal/dispatcher/payloadstores open them.
package settings

import (
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Of returns the replica's settings in c.
func Of(c *manifest.Config) replica.Settings {
	return replica.Settings{
		Tuning:             c.Tuning(),
		Routing:            c.Dispatch.Routing,
		History:            telemetry.HistoryLimits{MaxBytes: c.History.MaxBytes, Sample: c.History.Sample},
		Window:             c.Dispatch.MaxInFlight,
		MaxStructuredBytes: int(c.ClaimCheck.MaxStructuredBytes),
	}
}
