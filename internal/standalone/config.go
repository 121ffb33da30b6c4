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
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Config of a standalone process.
type Config struct {
	// Paths of files and folders with YAML. At least one, unless there is a Flow.
	Paths []string
	// Flow is run in place of the files.
	Flow *Flow
	// Listen and Admin are the addresses of ingress and of the admin server.
	Listen, Admin string
	// Data is the folder for the data that must outlive the process; "" is DefaultData().
	Data string
	// Key is the file of the key that this process shares with others that run the same files on the
	// same external broker. It is made if it is absent; "" for none.
	Key string
	// Secrets is the folder of the secrets that workflows may use; "" for none.
	Secrets string
	// Env overrides values of the workflows' $env.
	Env map[string]string
	// JSON prints addresses as one JSON object a line instead of text.
	JSON bool
	// DiscardRemoved discards the events of flows that the files no longer name, if they cannot be
	// delivered within dispatch.drainOnDelete. Without it they are kept until the files name the flow
	// again.
	DiscardRemoved bool
	// ShowPayloads: the page at the admin address shows the data of events.
	ShowPayloads bool
	// Drain is how long the events in flight may take when Run is told to stop.
	Drain time.Duration
	// SlipKey is the file of the Ed25519 key that signs slips, made if it is
	// absent; "" for none.
	SlipKey string
	// Zone is where the process runs: LocalPods of it are preferred. "": none is.
	Zone    string
	Clients Clients
	// Guest: the process is another program's, so Run leaves its garbage collector alone.
	Guest bool
	// Announce, if set, gets the addresses in place of Stdout.
	Announce func(manifest.Address)
	// Stdout gets the addresses, once they are ready.
	Stdout io.Writer
	Logger *slog.Logger
}

// Clients are large, and so are handed in: a program compiles only the clients that it names. Each
// may be nil.
type Clients struct {
	Kafka    backends.Kafka
	Buckets  func(ctx context.Context, url string) (claimcheck.Store, error)
	Traces   telemetry.OTLP
	SQLite   func(file string) (*sql.DB, error)
	Postgres runhistory.Postgres
}

// Flow is a flow that a caller runs privately, in place of files: it sends no traces.
type Flow struct {
	Set *manifest.Set
	// Amend changes the table that was made of the Set, before it is used. uid is manifest.TableOptions.UID.
	Amend func(t *channel.Table, uid func(kind, namespace, name string) string) error
	// Began is called once events are taken, with the address for them and the admin server's address.
	Began func(events, admin string)
}

// Validate checks c, and reports all its faults.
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
