package lead

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// Leases is the fixed number of Lease objects. Each Service is assigned to one of them by hash.
const Leases = 8

// Name returns the name of the ith Lease.
func Name(i int) string { return fmt.Sprintf("sidestep-limits-%d", i) }

const (
	// LeaseFor is how long a Lease lasts without renewal. A dispatcher stops delivering once renewals have failed for
	// renewWithin. In-flight attempts then have the rest of LeaseFor to finish.
	LeaseFor      = 30 * time.Second
	renewWithin   = 20 * time.Second
	retryInterval = 4 * time.Second
	// spread is the maximum random delay before acquiring a Lease. It spreads the Leases over dispatchers that start together.
	spread = 2 * time.Second
)

// Leads manages the Leases of one dispatcher. Its fields must not change after first use.
type Leads struct {
	API       coordinationv1.LeasesGetter
	Namespace string
	// Identity is the name of the dispatcher's pod, so that a restarted container takes over its Leases immediately.
	Identity string
	// Changed is called whenever a Lease is acquired or lost.
	Changed func()
	Logger  *slog.Logger

	wanted [Leases]atomic.Bool
	held   [Leases]atomic.Bool
	once   sync.Once
	more   chan struct{} // signals that another Lease is needed; capacity 1
}

func (l *Leads) news() chan struct{} {
	l.once.Do(func() { l.more = make(chan struct{}, 1) })
	return l.more
}

// Of reports whether this dispatcher is the one elected to call a Service ("namespace/name"). If not, it starts competing for the Service's
// Lease in the background.
func (l *Leads) Of(service string) bool {
	h := fnv.New32a()
	h.Write([]byte(service))
	i := h.Sum32() % Leases
	if !l.wanted[i].Swap(true) {
		select {
		case l.news() <- struct{}{}:
		default:
		}
	}
	return l.held[i].Load()
}

// Run acquires Leases as they are needed, and holds them until ctx ends. The caller must stop delivering before it cancels ctx.
func (l *Leads) Run(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	var running [Leases]bool
	for {
		for i := range Leases {
			if l.wanted[i].Load() && !running[i] {
				running[i] = true
				all.Go(func() { l.contest(ctx, i) })
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-l.news():
		}
	}
}

// contest keeps trying to acquire Lease i, and holds it for as long as it can.
func (l *Leads) contest(ctx context.Context, i int) {
	quiet := logr.NewContext(ctx, logr.Discard()) // silence client-go's elector, because the lock below logs the important events
	lock := &lease{ctx: ctx, logger: l.Logger, Interface: &resourcelock.LeaseLock{
		LeaseMeta:  metav1.ObjectMeta{Namespace: l.Namespace, Name: Name(i)},
		Client:     l.API,
		LockConfig: resourcelock.ResourceLockConfig{Identity: l.Identity},
	}}
	for pause := rand.N(spread); ; pause = retryInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		elector, err := leaderelection.NewLeaderElector(l.election(lock, i))
		if err != nil {
			l.Logger.Error("steps with a limit get no events from this dispatcher", "lease", Name(i), "error", err)
			return
		}
		elector.Run(quiet)
	}
}

func (l *Leads) election(lock resourcelock.Interface, i int) leaderelection.LeaderElectionConfig {
	var mu sync.Mutex
	set := func(held bool) {
		if l.held[i].Swap(held) != held {
			l.Changed()
		}
	}
	return leaderelection.LeaderElectionConfig{
		Name: Name(i), Lock: lock,
		LeaseDuration: LeaseFor, RenewDeadline: renewWithin, RetryPeriod: retryInterval,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			// Check leading.Err first, because this callback runs in its own goroutine, possibly after leadership has ended.
			OnStartedLeading: func(leading context.Context) {
				mu.Lock()
				defer mu.Unlock()
				if leading.Err() == nil {
					set(true)
				}
			},
			OnStoppedLeading: func() {
				mu.Lock()
				defer mu.Unlock()
				set(false)
			},
		},
	}
}

// lease is a resource lock that logs its errors, and can be released only on shutdown.
type lease struct {
	resourcelock.Interface
	ctx    context.Context // Run's context
	logger *slog.Logger
	logged string
}

var errInUse = errors.New("what is under way has to end first")

// Get implements resourcelock.Interface.
func (l *lease) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	is, raw, err := l.Interface.Get(ctx)
	l.logOnce(err)
	return is, raw, err
}

// Create implements resourcelock.Interface.
func (l *lease) Create(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	return l.wrote(l.Interface.Create(ctx, r))
}

// Update implements resourcelock.Interface. It refuses to release the Lease before shutdown. After a failed renewal the Lease
// must be left to expire. Releasing it would let another dispatcher start while events are still in flight here.
func (l *lease) Update(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	if r.HolderIdentity == "" && l.ctx.Err() == nil {
		return errInUse
	}
	return l.wrote(l.Interface.Update(ctx, r))
}

func (l *lease) wrote(err error) error {
	if err == nil {
		l.logged = ""
	}
	l.logOnce(err)
	return err
}

// logOnce logs an unexpected error, and suppresses repeats until the next successful write of the Lease.
func (l *lease) logOnce(err error) {
	if err == nil || apierrors.IsNotFound(err) || apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || l.ctx.Err() != nil {
		return
	}
	if text := err.Error(); text != l.logged {
		l.logged = text
		l.logger.Warn("the API server cannot be asked who sends events to steps with a limit; they wait until it can",
			"lease", l.Describe(), "error", err)
	}
}
