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
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// Config configures a Replica. Listen and Admin are required.
type Config struct {
	// Listen, ListenTLS and Admin are the servers' listen addresses. ListenTLS is optional, and requires the TLS field.
	Listen, ListenTLS, Admin string
	TLS                      *tls.Config
	// Linger is how long a replica keeps serving after shutdown begins. Drain is how long in-flight events may take after that.
	Linger, Drain time.Duration
	// Registry receives the metrics. If it is nil, the replica creates its own.
	Registry *prometheus.Registry
	Logger   *slog.Logger
	// Lost, if set, is called periodically with the events that failed permanently and reached no dead letter sink. It must not block.
	Lost func(telemetry.Lost)
}

// Validate reports all problems in c.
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
	// Backend is owned by the caller. The replica does not close it.
	Backend backend.Backend
	// Key signs internal headers. It must be the same on all replicas.
	Key []byte
	// Claims stores payloads that are too large for the log, and Links serves them over HTTP. If both are nil, events with such
	// payloads are rejected.
	Claims *channel.Claims
	Links  http.Handler
	// SlipKey signs routing slips, which tell a sidecar which steps to call. If it is nil, the dispatcher calls all steps itself.
	SlipKey ed25519.PrivateKey
	// Egress configures the client that calls steps. Its MaxReplyBytes and Payloads are derived from the other fields.
	Egress egress.Config
	// Servers knows the pods behind addresses; nil means an empty View. The replica closes it.
	Servers *servers.View
	// Secrets provides the secrets that workflows use in their calls. It may be nil.
	Secrets channel.Secrets
	// Streams has the clients, logins and allowed servers of sources and sinks.
	Streams driver.Config
	// RunHistory provides the run history database. If it is nil, run history is off.
	RunHistory history.Source
	// Settings are the initial settings; Use changes them.
	Settings Settings
	// Circle, if set, is called when events loop through a broker's triggers. See flow.CircleObserver.
	Circle func(broker string, triggers []string)
	// Entered, if set, is called for each event that enters a channel. See flow.EntryObserver.
	Entered func(*channel.Channel, *event.Event)
	// HeadStart reports whether an event may be delivered while it is still being written to the log. See channel.Config.HeadStart.
	HeadStart func(log string) bool
	// Tracer, if set, creates trace spans for the deliveries of events.
	Tracer channel.Tracer
	// Admit and AdmitTLS, if set, authorize the senders of events on the HTTP and the HTTPS server, respectively.
	Admit, AdmitTLS Admission
	// AdmitLink, if set, may reject plain HTTP requests that fetch a flow's answer or use a callback URL.
	AdmitLink func() error
	// OwnName, if set, reports whether a host name is certain to refer to this server. It guards against DNS rebinding.
	OwnName func(host string) bool
}

// Settings are a replica's user settings, which package settings reads from a file. Zero values select the defaults.
type Settings struct {
	Tuning channel.Tuning
	// Routing is the policy for balancing calls across pods.
	Routing balance.Policy
	// ByURL makes calls go to a Service's URL, instead of to a pod that Sidestep chooses.
	ByURL bool
	// History limits the in-memory history of recent events.
	History telemetry.HistoryLimits

	// Only Open applies the fields below: a change needs a restart.

	// Window is the maximum number of records in flight per subscription.
	Window int
	// MaxStructuredBytes limits the size of a structured-mode message, which must be read into memory completely. If it is 0, the
	// backend's limit applies.
	MaxStructuredBytes int
}

// Admission decides whether a sender may post to a channel, given its Authorization header. See ingress.Handler.Admit.
type Admission = func(context.Context, *channel.Channel, string) (func(*event.Event) error, error)

// Validate reports all problems in e.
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

// Life holds the lifecycle hooks and background goroutines that Serve runs alongside the servers.
type Life struct {
	// Begin does the work that must precede the first event, such as applying the first table. It may be nil.
	Begin func(context.Context) error
	// Begun is called once the replica is ready and accepts events. If it returns an error, the replica stops.
	Begun func() error
	// Run lists background functions that run from the end of startup until the engine has stopped. A function that panics is
	// restarted, so it must stop its own goroutines on exit.
	Run []func(context.Context)
	// Ready is an extra readiness check that applies after startup. It returns nil if the replica is ready.
	Ready func() error
	// Outages, if set, names the backends that are down. They leave the replica ready, or a Service would hide its admin API.
	Outages func() error
	// Guard controls access to events at /debug/hops, /debug/dead-letters and /api/v1/. nil admits
	// every caller of the admin server.
	Guard Guard
	// Actors authorizes admin requests that change something. If the Guard field is nil, Actors is ignored. If only Actors is nil, the API
	// is read-only.
	Actors Guard
	// Pause pauses or resumes subscriptions ("namespace/name") in the table. If it is nil, this replica cannot pause anything.
	Pause func(ctx context.Context, subscriptions []string, paused bool) error
	// Released, if set, is called after "sidestep release". That command unblocks events that are waiting for a newer version of their
	// flow. The "chosen" callback reports whether the command applied to a subscription.
	Released func(ctx context.Context, chosen func(*channel.Channel, *channel.Subscription) bool) error
	// Handlers are added to the admin server.
	Handlers map[string]http.Handler
	// StepName, if set, returns the display name of the step at an address, or "" if the step has no name.
	StepName func(address string) string
	// Conditions, if set, returns the channels that are not ready and the refused edits, for the list of steps and the metrics.
	Conditions func() tables.Conditions
	// Describe, if set, completes a listed step with the cluster's information about the step's address.
	Describe func(step *adminapi.Step, address string)
	// Front, if set, is middleware that wraps the admin server's handler.
	Front func(http.Handler) http.Handler
}
