//go:build !lean

package clients

import (
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/with/kafka"
	"github.com/sidestep-dev/sidestep/with/otlp"
	"github.com/sidestep-dev/sidestep/with/postgres"
	"github.com/sidestep-dev/sidestep/with/s3"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

// All lists the clients that are linked into this build.
var All = standalone.Clients{Kafka: kafka.Connect, KafkaTopics: kafka.Topics(), Buckets: s3.Open, Traces: otlp.Exporter, SQLite: sqlite.Open, Postgres: postgres.Open}
