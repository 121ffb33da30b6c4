// Package sidestep runs files of flows in your own process, as "dispatcher standalone" does:
//
//	err := sidestep.Run(ctx, sidestep.Config{Files: []string{"flows.yaml"}, Data: "data"})
//
// Events are stored on an embedded JetStream server or on NATS, and large payloads in a folder. SQLite and the clients for Kafka,
// S3, PostgreSQL and trace collectors are large, so they are linked in only if the program sets them in its Config.
package sidestep

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"time"

	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Config configures Run. Files and Data are required.
type Config struct {
	// Files are YAML files, or folders of them. Changes to the files take effect without a restart.
	Files []string
	// Data is the folder for stored events. It is created if it is missing. Only one Run can use it at a time.
	Data string
	// Listen is the address for events, without TLS or authentication. Default: 127.0.0.1:8080. Port 0 picks a free port.
	Listen string
	// Admin is the address of the web page, the API and metrics. They require no authentication. Default: 127.0.0.1:9090.
	Admin string
	// Secrets is a folder with the files NAMESPACE/NAME/KEY of the secrets that workflows, sources and sinks may use. Default: none.
	Secrets string
	// Env overrides workflows' $env variables by name. An entry applies only to the workflows that declare that variable.
	Env map[string]string
	// Drain is how long calls in progress may take once the context has ended. Default: 30 s.
	Drain time.Duration
	// Ready is called for each flow, Broker and channel once it accepts events, including those added to the files later. Further
	// changes to the files are not applied until Ready returns.
	Ready func(Address)
	// Logger defaults to slog.Default().
	Logger *slog.Logger

	// Kafka is needed for "backend: kafka": set it to Connect of package with/kafka.
	Kafka func(ctx context.Context, k *manifest.Kafka, instance string, logger *slog.Logger) (backend.Backend, error)
	// KafkaTopics is needed for sources and sinks on Kafka: set it to Topics() of package with/kafka.
	KafkaTopics driver.Driver
	// Buckets is needed for payloads on S3: set it to Open of package with/s3.
	Buckets func(ctx context.Context, url string) (claimcheck.Store, error)
	// Traces is needed for traces: set it to Exporter of package with/otlp. Run then replaces OpenTelemetry's global error
	// handler with a handler that writes to Logger.
	Traces func(ctx context.Context, protocol, endpoint string) (sdk.SpanExporter, error)
	// SQLite is needed for the history of runs, which is then kept in Data: set it to Open of package with/sqlite.
	SQLite func(file string) (*sql.DB, error)
	// Postgres is needed for history in PostgreSQL: set it to Open of package with/postgres.
	Postgres func(login func(context.Context) (url, password string, err error)) *sql.DB
}

// Address is the URL at which a flow, Broker or channel accepts events.
type Address = manifest.Address

// Run delivers events until ctx ends, then shuts down gracefully and returns nil. Mistakes in the files are returned as
// manifest.Problems before anything starts.
func Run(ctx context.Context, c Config) error {
	if len(c.Files) == 0 {
		return errors.New("sidestep.Config.Files is empty: name a YAML file, or a folder of them")
	}
	// Do not default to the dispatcher command's data folder, because it may hold the events of other flows.
	if c.Data == "" {
		return errors.New("sidestep.Config.Data is empty: name a folder for stored events")
	}
	if c.Ready == nil {
		c.Ready = func(Address) {}
	}
	return standalone.Run(ctx, standalone.Config{
		Paths: c.Files, Data: c.Data, Listen: cmp.Or(c.Listen, "127.0.0.1:8080"), Admin: cmp.Or(c.Admin, "127.0.0.1:9090"),
		Drain: cmp.Or(c.Drain, 30*time.Second), Announce: c.Ready, Logger: cmp.Or(c.Logger, slog.Default()), Guest: true,
		Secrets: c.Secrets, Env: c.Env, Clients: standalone.Clients{
			Kafka: c.Kafka, KafkaTopics: c.KafkaTopics, Buckets: c.Buckets, Traces: c.Traces, SQLite: c.SQLite, Postgres: c.Postgres,
		},
	})
}
