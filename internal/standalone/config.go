package standalone

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/internal/history/runhistory"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Config configures a standalone process.
type Config struct {
	// Paths lists YAML files, or folders of them. At least one is required unless Flow is set.
	Paths []string
	// Recursive and Services are as in manifest.Loader.
	Recursive bool
	Services  map[string]string
	// Flow, if set, is run instead of the files in Paths.
	Flow *Flow
	// Listen and Admin are the addresses of ingress and of the admin server.
	Listen, Admin string
	// Data is the folder for the data that must outlive the process; "" is DefaultData().
	Data string
	// Key is the optional path of a key file, which is created if missing. Processes that run the same flow files on the same
	// external broker all share this key.
	Key string
	// Secrets is the folder of the secrets that workflows, sources and sinks may use; "" for none.
	Secrets string
	// Env overrides values of the workflows' $env.
	Env map[string]string
	// JSON prints each address as a line of JSON instead of text.
	JSON bool
	// DiscardRemoved drops the events that a removed flow has not delivered within dispatch.drainOnDelete. By default they are kept until
	// the flow is added to the files again.
	DiscardRemoved bool
	// ShowPayloads lets the admin web page show the data of events.
	ShowPayloads bool
	// Drain is how long events in flight may take to finish at shutdown.
	Drain time.Duration
	// SlipKey is the optional path of an Ed25519 key, which is created if missing. The key signs routing slips, which tell a sidecar to run
	// several steps inside its pod.
	SlipKey string
	// Zone, if set, is the zone that the process runs in. LocalPods in the same zone are preferred.
	Zone    string
	Clients Clients
	// Guest is set when Sidestep is embedded in another program. Run then does not tune the garbage collector.
	Guest bool
	// Announce, if set, is called with each flow's address instead of printing it to Stdout.
	Announce func(manifest.Address)
	// Stdout is where the addresses of flows are printed once they accept events.
	Stdout io.Writer
	Logger *slog.Logger
}

// Clients holds the optional clients. Each may be nil. They add much to a binary's size, so a program sets only those it needs.
type Clients struct {
	Kafka    backends.Kafka
	Buckets  func(ctx context.Context, url string) (claimcheck.Store, error)
	Traces   telemetry.OTLP
	SQLite   func(file string) (*sql.DB, error)
	Postgres runhistory.Postgres
	// KafkaTopics is for sources and sinks.
	KafkaTopics driver.Driver
}

// Flow is a flow that the caller passes in directly, in place of files. Running it exports no traces.
type Flow struct {
	Set *manifest.Set
	// Amend modifies the table built from Set before the table is applied. For uid, see manifest.TableOptions.UID.
	Amend func(t *channel.Table, uid func(kind, namespace, name string) string) error
	// Began is called with the ingress and admin addresses once the process accepts events.
	Began func(events, admin string)
}

// Loader returns the loader for the files in c.Paths.
func (c *Config) Loader() manifest.Loader {
	return manifest.Loader{Env: c.Env, Services: c.Services, Recursive: c.Recursive}
}

func (c *Config) Validate() error {
	var errs []error
	if len(c.Paths) == 0 && c.Flow == nil {
		errs = append(errs, errors.New("no file: give at least one with -f"))
	}
	if c.Listen == "" || c.Admin == "" {
		errs = append(errs, errors.New("an address to listen on is empty: want host:port"))
	}
	if info, err := os.Stat(c.Secrets); c.Secrets != "" && (err != nil || !info.IsDir()) {
		errs = append(errs, fmt.Errorf("the secrets %s are no folder: want one with the files NAMESPACE/NAME/KEY", c.Secrets))
	}
	if c.Drain < 0 {
		errs = append(errs, fmt.Errorf("drain is %v: want 0s or more", c.Drain))
	}
	return errors.Join(errs...)
}

// DefaultData returns $XDG_STATE_HOME/sidestep, or ~/.local/state/sidestep (XDG Base Directory
// Specification 0.8).
func DefaultData() (string, error) {
	if dir := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "sidestep"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("find a folder for state: %w; give one with --data", err)
	}
	return filepath.Join(home, ".local", "state", "sidestep"), nil
}
