package replica

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Config of a Replica. Listen and Admin are required.
type Config struct {
	// Listen, ListenTLS and Admin are addresses of the servers; ListenTLS ""
	// for none, which takes TLS.
	Listen, ListenTLS, Admin string
	TLS                      *tls.Config
	// Linger is how long a replica serves on after it was told to stop; Drain how long the events in
	// flight may take after that.
	Linger, Drain time.Duration
	// Registry has the metrics; nil: one of its own.
	Registry *prometheus.Registry
	Logger   *slog.Logger
	// Lost is told now and then of events that failed for good and went to no dead letter sink.
	// It must not block. nil: nobody is.
	Lost func(telemetry.Lost)
}

// Validate checks c, and reports all its faults.
func (c *Config) Validate() error {
	var errs []error
	if c.Listen == "" || c.Admin == "" {
		errs = append(errs, errors.New("an address to listen on is empty: want host:port"))
	}
	if c.ListenTLS != "" && c.TLS == nil {
		errs = append(errs, errors.New("an address for TLS, and no certificate"))
	}
	if c.Linger < 0 || c.Drain < 0 {
		errs = append(errs, fmt.Errorf("linger is %v and drain %v: want 0s or more", c.Linger, c.Drain))
	}
	return errors.Join(errs...)
}

// Engine configures a Replica's engine. Backend and Key are required.
type Engine struct {
	// Backend stays open: it is the caller's.
	Backend backend.Backend
	// Key signs internal headers: the same for all replicas.
	Key []byte
	// Claims stores payloads that are too large for the log, and Links serves them to the holders of
	// links. nil: such events are refused.
	Claims *channel.Claims
	Links  http.Handler
	// SlipKey signs the slips that sidecars run. nil: no chain runs in a pod.
	SlipKey ed25519.PrivateKey
	// Egress of the client that calls steps. MaxReplyBytes and Payloads are derived from the other fields.
	Egress egress.Config
	// Secrets is channel.Config.Secrets.
	Secrets channel.Secrets
	// RunHistory finds the database of runs; nil: history is off.
	RunHistory history.Source
	// Settings are the initial settings; Use changes them.
	Settings Settings
	// Circle, if set, is flow.CircleObserver.Circled.
	Circle func(broker string, triggers []string)
	// Entered, if set, is flow.EntryObserver.Entered.
	Entered func(*channel.Channel, *event.Event)
	// HeadStart is channel.Config.HeadStart.
	HeadStart func(log string) bool
	// Tracer makes a span of each hop; nil: there are none.
	Tracer channel.Tracer
	// Admit and AdmitTLS are ingress.Handler.Admit of the two servers.
	Admit, AdmitTLS Admission
	// AdmitLink is ingress.Handler.AdmitLink of the server without TLS.
	AdmitLink func() error
	// OwnName is ingress.Handler.OwnName.
	OwnName func(host string) bool
}

// Settings are a replica's user settings: internal/dispatcher/settings reads them from a file. Zero means the default.
type Settings struct {
	Tuning channel.Tuning
	// Routing says how one of several pods is chosen.
	Routing balance.Policy
	// History is how much is remembered of events.
	History telemetry.HistoryLimits

	// Only Open applies the fields below: a change needs a restart.

	// Window is channel.Config's.
	Window int
	// MaxStructuredBytes bounds a message in structured mode, which has to be in
	// memory as a whole; 0: the backend's limit.
	MaxStructuredBytes int
}

// Admission is the type of ingress.Handler.Admit.
type Admission = func(context.Context, *channel.Channel, string) (func(*event.Event) error, error)

// Validate checks e, and reports all its faults.
func (e *Engine) Validate() error {
	var errs []error
	if e.Backend == nil {
		errs = append(errs, errors.New("no backend"))
	}
	if (e.Claims == nil) != (e.Links == nil) {
		errs = append(errs, errors.New("claims and links go together"))
	}
	return errors.Join(errs...)
}

// Life has the hooks and goroutines that run beside the servers, while Serve runs them.
type Life struct {
	// Begin does the work that must precede the first event, such as applying the first table. It may be nil.
	Begin func(context.Context) error
	// Begun is called when events are taken and the replica is ready; an error
	// stops it.
	Begun func() error
	// Run are run from then on. Their context ends when the engine has stopped. A func that panics is run again, so it
	// must end its own goroutines when it is left.
	Run []func(context.Context)
	// Ready says why the replica is not ready, or nil, once it has begun.
	Ready func() error
	// Guard controls access to events at /debug/hops, /debug/dead-letters and /api/v1/. nil admits
	// every caller of the admin server.
	Guard Guard
	// Actors controls actions on a namespace. nil admits nobody, or every caller if Guard is nil too.
	Actors Guard
	// Pause has subscriptions ("namespace/name") be paused in the table, or not, until it is
	// called again; nil: it cannot be done from here.
	Pause func(ctx context.Context, subscriptions []string, paused bool) error
	// Released is called after a release of the flows that have the chosen subscriptions. It may be nil.
	Released func(ctx context.Context, chosen func(*channel.Channel, *channel.Subscription) bool) error
	// Handlers are added to the admin server.
	Handlers map[string]http.Handler
	// StepName returns the display name of the step at an address, or "" if it has only its address.
	// nil: no step has a name.
	StepName func(address string) string
	// Front gets the requests to the admin server first, and hands on the requests that are not for
	// it; nil: there is none.
	Front func(http.Handler) http.Handler
}
