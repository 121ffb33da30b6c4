package replica

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Replica is a dispatcher with its servers.
type Replica struct {
	Config
	// Dispatcher is set by Open.
	Dispatcher *channel.Dispatcher

	engine  Engine
	hops    telemetry.Hops
	metrics *telemetry.Metrics
	history *telemetry.History
	// standings exports the per-subscription metrics.
	standings *telemetry.SubscriptionMetrics
	sender    *egress.Client
	toShadows *egress.Client
	pods      *colocate.Pods // nil without Engine.SlipKey
	ready     readiness
	erased    erasures

	events, eventsTLS, admin net.Listener
}

// New creates a Replica without an engine. It binds the addresses, but does not serve yet. The caller must call Close.
func New(c Config) (*Replica, error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("configure replica: %w", err)
	}
	if c.Registry == nil {
		c.Registry = prometheus.NewRegistry()
	}
	r := &Replica{Config: c, history: telemetry.NewHistory(telemetry.HistoryLimits{})}
	if err := r.listen(); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (r *Replica) listen() (err error) {
	for _, l := range []struct {
		what, address string
		into          *net.Listener
	}{
		{"events", r.Listen, &r.events},
		{"events over TLS", r.ListenTLS, &r.eventsTLS},
		{"the admin server", r.Admin, &r.admin},
	} {
		if l.address == "" {
			continue
		}
		if *l.into, err = net.Listen("tcp", l.address); err != nil {
			return fmt.Errorf("listen for %s: %w", l.what, err)
		}
	}
	return nil
}

// Open creates the engine with an empty table. It must be called only once.
func (r *Replica) Open(e Engine) (err error) {
	if err := e.Validate(); err != nil {
		return fmt.Errorf("configure replica: %w", err)
	}
	set := &e.Settings
	set.MaxStructuredBytes = cmp.Or(set.MaxStructuredBytes, e.Backend.Limits().MaxRecordBytes)
	if e.Servers == nil {
		e.Servers = servers.NewView(r.Logger)
	}
	if err := e.Servers.Use(set.Routing, set.ByURL); err != nil {
		return err
	}
	e.Egress.Replicas = e.Servers.Replicas
	r.engine = e
	client := e.Egress
	if r.admin != nil { // simulations have no listeners
		client.RefuseCalls = refuseAdmin(r.admin.Addr())
	}
	client.MaxReplyBytes = set.MaxStructuredBytes
	if e.Claims != nil { // avoid storing a typed nil in the interface
		client.Payloads = e.Claims
	}
	r.sender, r.toShadows = egress.New(client), shadowClient(&r.engine)
	var pods channel.Pods // declared as the interface type, so that it is really nil without a SlipKey
	if e.SlipKey != nil {
		r.pods, err = colocate.New(colocate.Config{
			Key: e.SlipKey, Sender: r.sender, Balancer: e.Servers.Balancer, Logger: r.Logger,
		})
		if err != nil {
			return err
		}
		pods = r.pods
	}
	r.metrics = telemetry.New(r.Registry, &r.hops)
	r.metrics.Tell(r.Logger)
	r.metrics.TellLost(r.Lost)
	r.history.SetLimits(set.History)
	r.metrics.Remember(r.history)
	r.Dispatcher, err = channel.New(channel.Config{
		Backend:   e.Backend,
		Sender:    r.sender,
		Key:       e.Key,
		Claims:    e.Claims,
		Pods:      pods,
		Secrets:   e.Secrets,
		Streams:   e.Streams,
		Tuning:    set.Tuning,
		Window:    set.Window,
		Observer:  &observer{Metrics: r.metrics, history: r.history, entered: e.Entered, circled: e.Circle},
		HeadStart: e.HeadStart,
		Tracer:    e.Tracer,
		Logger:    r.Logger,

		ShadowSender: r.toShadows,
		RunHistory:   e.RunHistory,
		OwnerOf:      sequence.OwnerOf,
	})
	if err != nil {
		return err
	}
	r.history.Watch(r.Dispatcher)
	telemetry.Gauges(r.Registry, r.Dispatcher, r.Dispatcher.Budget)
	telemetry.Joins(r.Registry, r.Dispatcher)
	telemetry.Wakings(r.Registry, r.Dispatcher)
	telemetry.Shadows(r.Registry, r.Dispatcher)
	r.Registry.MustRegister(telemetry.StreamMetrics(r.Dispatcher.StreamStatus))
	r.standings = telemetry.NewSubscriptionMetrics(r.Registry, r.Dispatcher, r.history)
	return nil
}

// Close releases the resources acquired by New and Open. Call it after Serve has returned.
func (r *Replica) Close() error {
	var errs []error
	if r.Dispatcher != nil {
		ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
		defer cancel()
		errs = append(errs, r.Dispatcher.Close(ctx))
	}
	if r.metrics != nil {
		r.metrics.Close()
	}
	if r.pods != nil {
		r.pods.Close()
	}
	if r.sender != nil {
		r.sender.Close()
		r.toShadows.Close()
		r.engine.Servers.Close()
	}
	for _, l := range []net.Listener{r.events, r.eventsTLS, r.admin} {
		if l == nil {
			continue
		}
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// SetPods tells the replica which steps it can call through the sidecar of which pod. It does nothing if Engine.SlipKey was not set.
func (r *Replica) SetPods(m *colocate.Map) error {
	if r.pods == nil {
		return nil
	}
	return r.pods.SetMap(m)
}

// Use changes the settings of a running replica, except for settings that need a restart.
func (r *Replica) Use(s Settings) error {
	if err := r.Dispatcher.Tune(s.Tuning); err != nil {
		return err
	}
	r.history.SetLimits(s.History)
	return r.engine.Servers.Use(s.Routing, s.ByURL)
}

// SetSlipKey changes the key that signs routing slips, which tell a sidecar which steps to call.
func (r *Replica) SetSlipKey(key ed25519.PrivateKey) error {
	if r.pods == nil {
		return nil
	}
	return r.pods.SetKey(key)
}

// Forget reloads the certificates that are trusted for https targets.
func (r *Replica) Forget() {
	r.sender.Forget()
	r.toShadows.Forget()
}

// Addresses returns the listen addresses of the event servers and the admin server. eventsTLS is "" if TLS is off.
func (r *Replica) Addresses() (events, eventsTLS, admin string) {
	if r.eventsTLS != nil {
		eventsTLS = r.eventsTLS.Addr().String()
	}
	return r.events.Addr().String(), eventsTLS, r.admin.Addr().String()
}
