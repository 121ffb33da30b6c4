package installation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/with/s3"
)

const (
	// olderReleaseStays is how long an older release may run alongside this one after a rollback is announced.
	olderReleaseStays = time.Hour
	// rollbackPoll is the delay before retrying a failed step. progressInterval is the time between progress messages.
	rollbackPoll     = time.Second
	progressInterval = 10 * time.Second
)

// Rollback prepares a running installation for a downgrade to a release before 0.1. Those releases connect to the store without TLS. They
// also cannot read side logs, the extra logs that hold a step's waiting events and dead letters.
//
//  1. It announces the rollback in sidestep-state.
//  2. It waits until every dispatcher has stopped adding events to side logs, and accepts a store without TLS.
//  3. It moves the events in side logs to new, ordinary channels, which any release can deliver; see returned.go.
//  4. It writes the stored dead letters to Letters.
type Rollback struct {
	// System gives access to the installation. Prepare it but do not start it, because the real controller is running elsewhere. Closing
	// it also closes the backends that Run opens.
	System *System
	// ClusterDomain and Dispatcher have the same meaning as in reconcile.Reconciler.
	ClusterDomain, Dispatcher string
	// Letters, if not nil, receives a copy of the stored dead letters as JSON CloudEvents, one per line.
	Letters io.Writer
	// Progress receives a line of text whenever the rollback has to wait.
	Progress io.Writer
}

// Run performs the rollback, and returns the number of waiting events moved and dead letters written. After an error, calling it
// again resumes the work.
func (rb *Rollback) Run(ctx context.Context) (waited, letters int, err error) {
	if err := rb.refuseNew(ctx); err != nil {
		return 0, 0, err
	}
	if err := rb.announce(ctx); err != nil {
		return 0, 0, err
	}
	if err := rb.until(ctx, rb.dispatchersReady); err != nil {
		return 0, 0, err
	}
	d, err := rb.open(ctx)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, d.Close(context.WithoutCancel(ctx))) }()
	to := &returned{Rollback: rb, made: make(map[string]*channel.Channel)}
	err = rb.until(ctx, func(ctx context.Context) error {
		n, _, err := d.RollBack(ctx, channel.Rollback{Log: to.log})
		waited += n
		if err == nil && n > 0 {
			err = errors.New("events that were set aside meanwhile")
		}
		return err
	})
	if err != nil {
		return waited, 0, err
	}
	n, letters, err := d.RollBack(ctx, channel.Rollback{Log: to.log, Letters: rb.Letters})
	return waited + n, letters, err
}

// Downgrade converts the streams in users' own NATS clusters so that older releases (stored format 5 or earlier) can use them.
// Only rb.System and rb.Progress need to be set.
func (rb *Rollback) Downgrade(ctx context.Context) error {
	cm, err := rb.System.stateMap(ctx)
	if err != nil {
		return err
	}
	state, err := clusterbackends.ReadState(cm)
	if err != nil {
		return err
	}
	return backends.Downgrade(ctx, state.Backends, rb.System.Servers.Open, rb.Progress)
}

// refuseNew returns an error if the installation uses features that an older release lacks. That release would lose the events of workflows
// and Brokers, deliver only one partition of a channel, and not find events restored from a backup.
func (rb *Rollback) refuseNew(ctx context.Context) error {
	var all v1alpha1.SidestepChannelList
	if err := rb.System.Client.List(ctx, &all); err != nil {
		return fmt.Errorf("list channels: %w", err)
	}
	var names, partitioned, workflows []string
	for i := range all.Items {
		c := &all.Items[i]
		if slices.ContainsFunc(c.Status.Positions, func(p v1alpha1.Position) bool { return p.Group != "" }) {
			return fmt.Errorf("channel %s/%s is from a backup, and an older release would not find its events: delete its flow, and apply it again", c.Namespace, c.Name)
		}
		if c.Spec.Stream != nil {
			kind, owner := c.Recipient()
			return fmt.Errorf("an older release has no sources and sinks, and would lose their events: delete them all first, such as the %s %s/%s, "+
				"and deliver or drop what \"kubectl sidestep removed\" lists then", kind.Kind, owner.Namespace, owner.Name)
		}
		if w := c.Spec.Workflow; w != nil {
			workflows = append(workflows, c.Namespace+"/"+channellog.NameOf(&w.Subscriber))
		} else if b := c.Spec.Broker; b != nil {
			names = append(names, c.Namespace+"/"+b.Name)
		} else if p := c.Status.Place; p != nil && max(p.Partitions, p.Growing) > 1 {
			partitioned = append(partitioned, c.Namespace+"/"+c.Name)
		}
	}
	if len(workflows) > 0 {
		slices.Sort(workflows)
		return fmt.Errorf("an older release has no workflows, and would lose their runs: delete these first, "+
			"and deliver or drop the runs that \"kubectl sidestep removed\" lists then: %s", strings.Join(slices.Compact(workflows), ", "))
	}
	if len(names) == 0 && len(partitioned) > 0 {
		slices.Sort(partitioned)
		return fmt.Errorf("an older release delivers one partition of a channel: delete the channels that have several first, which drains them: %s",
			strings.Join(partitioned, ", "))
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return fmt.Errorf("an older release has no Brokers of the class Sidestep, and would lose their events: delete these first: %s",
		strings.Join(names, ", "))
}

// announce notifies dispatchers and controllers that an older release is about to run.
func (rb *Rollback) announce(ctx context.Context) error {
	s := rb.System
	if err := s.announceOlderRelease(ctx); err != nil {
		return err
	}
	return renewSecrets(ctx, s.Client, s.Namespace, s.now(), nil)
}

// dispatchersReady returns an error unless every dispatcher is ready to run alongside an older release.
func (rb *Rollback) dispatchersReady(ctx context.Context) error {
	replicas, err := rb.System.Dispatchers.Replicas(ctx)
	if err != nil {
		return fmt.Errorf("list dispatchers: %w", err)
	}
	for _, r := range rb.System.Dispatchers.Ask(ctx, replicas, nil) {
		if r.Err != nil {
			return fmt.Errorf("dispatcher %s does not answer: %w", r.Replica, r.Err)
		}
		if why := r.Answer.NotBesideFormer; why != nil && *why != "" {
			return fmt.Errorf("dispatcher %s %s", r.Replica, *why)
		}
	}
	return nil
}

// until retries the given function until it succeeds or ctx ends, and reports the reason for the wait.
func (rb *Rollback) until(ctx context.Context, do func(context.Context) error) error {
	var said time.Time
	for {
		err := do(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if time.Since(said) >= progressInterval {
			fmt.Fprintln(rb.Progress, "waiting:", err)
			said = time.Now()
		}
		select {
		case <-ctx.Done():
		case <-time.After(rollbackPoll):
		}
	}
}

// errSendsNothing is returned if the rollback's engine tries to deliver an event.
var errSendsNothing = errors.New("nothing is sent from here")

type sendsNothing struct{}

// Send implements egress.Sender.
func (sendsNothing) Send(context.Context, *egress.Request, egress.Format, time.Duration) egress.Result {
	return egress.Result{Err: errSendsNothing}
}

// open returns an engine without subscriptions that uses the installation's backends and payload stores.
func (rb *Rollback) open(ctx context.Context) (*channel.Dispatcher, error) {
	s := rb.System
	cm, err := s.stateMap(ctx)
	if err != nil {
		return nil, err
	}
	state, err := clusterbackends.ReadState(cm)
	if err != nil {
		return nil, err
	}
	if state.Empty() || len(state.ClaimStores) == 0 {
		return nil, errStarting
	}
	s.mu.Lock()
	s.state = state
	s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(state.Backends)) {
		if err := s.pool.Add(ctx, state.Backends[id], state.Config.ClaimCheck.Threshold); err != nil {
			return nil, fmt.Errorf("backend %s: %w", id, err)
		}
	}
	if err := rb.place(ctx); err != nil {
		return nil, err
	}
	if s.stores, err = payloadstores.Open(ctx, state.ClaimStores[0], payloadstores.Config{
		Ledger: ledger{s}, Keys: s.Keys, TTL: state.Config.ClaimCheck.TTL, Observer: telemetry.NewClaims(prometheus.NewRegistry()),
		Dial: s.Servers.Dial, Logger: s.Logger, Sync: true, Buckets: s3.Open,
		Complete: func(ctx context.Context, url string) (string, error) {
			return s.Servers.CompleteClaimStore(ctx, url, state.ClaimSecrets[url])
		},
	}); err != nil {
		return nil, fmt.Errorf("payload store: %w", err)
	}
	return rb.engine(ctx, state)
}

func (rb *Rollback) engine(ctx context.Context, state *clusterbackends.State) (*channel.Dispatcher, error) {
	s := rb.System
	payloads, err := channel.NewClaims(channel.ClaimsConfig{Room: s.stores.Room()})
	if err != nil {
		return nil, err
	}
	keys, err := s.signingKeys(ctx)
	if err != nil {
		return nil, err
	}
	d, err := channel.New(channel.Config{
		Backend: s.pool.Swap, Sender: sendsNothing{}, Key: keys[0].Bytes, Claims: payloads, Logger: s.Logger.With(slog.Bool("rollback", true)),
		Tuning: channel.Tuning{
			Threshold: int(state.Config.ClaimCheck.Threshold), MaxEventBytes: state.Config.ClaimCheck.MaxEventBytes,
			// Set limits that are never reached, so that the rollback prunes no dead letters. That is the dispatchers' job.
			DeadLetters: channel.DeadLetterLimits{Keep: keepsForever, Bytes: 1 << 60},
		},
	})
	if err != nil {
		return nil, err
	}
	return d, signing.Use(keys, s.Keys, d)
}

// keepsForever is longer than any configured retention of dead letters.
const keepsForever = 100 * 365 * 24 * time.Hour

// place tells our backend client where each channel's log is stored.
func (rb *Rollback) place(ctx context.Context) error {
	var all v1alpha1.SidestepChannelList
	if err := rb.System.Client.List(ctx, &all); err != nil {
		return fmt.Errorf("list channels: %w", err)
	}
	for i := range all.Items {
		if err := rb.placeOne(&all.Items[i]); err != nil {
			return err
		}
	}
	return nil
}

func (rb *Rollback) placeOne(c *v1alpha1.SidestepChannel) error {
	if c.Status.Place == nil {
		return nil // the channel has no log
	}
	return rb.System.pool.Swap.Set(c.Namespace+"/"+c.Name, channellog.PlaceOf(c.Status.Place, c.Spec.Ordering == v1alpha1.PerKey))
}
