//go:build lean

package clients

import (
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

// All is SQLite alone: a program that is built with the tag lean has no client of Kubernetes, Kafka, S3, PostgreSQL or a collector of traces.
// It is for the demo and for a first flow, where the time to compile counts.
var All = standalone.Clients{SQLite: sqlite.Open}
