//go:build lean

package clients

import "github.com/sidestep-dev/sidestep/internal/standalone"

// All is empty: a program that is built with the tag lean has no client of Kubernetes, Kafka, S3 or a collector of traces.
// It is for the demo and for a first flow, where the time to compile counts.
var All standalone.Clients
