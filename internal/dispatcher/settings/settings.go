// Package settings converts config-sidestep into engine settings. Standalone and cluster processes use the same path, both at
// startup and after each change:
//
//	YAML --> manifest.Config --> Of --> replica.Settings --> Replica.Open, and later Replica.Use
//	                                                                 |
//	                                               channel.Dispatcher.Tune, servers.View.Use,
//	                                               telemetry.History.SetLimits
//
// Backends and payload stores are configured separately, by the packages backends and payloadstores.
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
		ByURL:              c.Dispatch.ByURL,
		History:            telemetry.HistoryLimits{MaxBytes: c.History.MaxBytes, Sample: c.History.Sample},
		Window:             c.Dispatch.MaxInFlight,
		MaxStructuredBytes: int(c.ClaimCheck.MaxStructuredBytes),
	}
}
