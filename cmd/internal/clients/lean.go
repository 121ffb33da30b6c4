//go:build lean

package clients

import (
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

// All lists only SQLite. The build tag lean leaves out the clients for Kubernetes, Kafka, S3, PostgreSQL and trace collectors, so
// that the demo and a user's first flow compile quickly.
var All = standalone.Clients{SQLite: sqlite.Open}
