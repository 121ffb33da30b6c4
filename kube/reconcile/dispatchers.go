package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// Dispatchers are polled soon after a change, and then with exponential backoff.
const (
	minPollDelay = 10 * time.Millisecond
	maxPollDelay = time.Second
	pollTimeout  = 2 * time.Second
)

// learnTime is how long a dispatcher may take to apply a change before the status reports it as late.
const learnTime = 3 * time.Second

// want is the state of a channel that dispatchers are expected to reach.
type want struct {
	uid types.UID
	// subscriptions maps each subscription's UID to the generation of that subscription that every dispatcher must be using.
	subscriptions map[types.UID]int64
	// without lists the subscriptions that every dispatcher must have dropped.
	without []types.UID
	// place, if set, names the backends that every dispatcher must use for the channel's log. uses, if set, is the ID of a backend that
	// every dispatcher must have opened.
	place *dispatcherstatus.Place
	uses  string
	// shared requires every dispatcher to stop deleting payloads right after delivery, because a second subscription may need them.
	shared bool
	// partitions and workflows require every dispatcher to support partitioned logs and workflows, respectively.
	partitions, workflows bool
}

// finding describes how the dispatchers differ from the wanted state. Its strings are messages for users, or "" if all is well.
type finding struct {
	// replicas is the number of dispatchers that were polled. It may be zero.
	replicas int
	// early is true if polling for this state began less than learnTime ago.
	early bool
	// unknown names a dispatcher that does not know the channel yet. For a deleted channel, unclosed names one that still accepts its
	// events, and present names one that still uses it at all.
	unknown, unclosed, present string
	// elsewhere names a dispatcher that has not switched to the wanted backends. alone names one that still assumes a single subscription,
	// and so deletes payloads right after delivery.
	elsewhere, alone string
	// former names a dispatcher that is too old to support partitions or workflows.
	former string
	// missing maps a subscription's UID to the reason why it gets no deliveries. Working subscriptions have no entry.
	missing map[types.UID]string
	// lingering holds the removed subscriptions that some dispatcher still uses.
	lingering map[types.UID]bool
}

// reply is the result of polling one dispatcher.
type reply struct {
	replica string
	answer  *dispatcherstatus.Answer
	err     error
}

// compare checks the dispatchers' replies against the wanted state.
func (w *want) compare(key string, replies []reply) finding {
	f := finding{replicas: len(replies), missing: map[types.UID]string{}, lingering: map[types.UID]bool{}}
	note := func(to *string, r *reply, why string) {
		if *to == "" {
			*to = fmt.Sprintf("dispatcher %s %s", r.replica, why)
		}
	}
	for i := range replies {
		r := &replies[i]
		if r.err != nil {
			for _, to := range []*string{&f.unknown, &f.unclosed, &f.present, &f.elsewhere, &f.alone, &f.former} {
				note(to, r, "does not answer")
			}
			for uid := range w.subscriptions {
				f.missing[uid] = f.unknown
			}
			for _, uid := range w.without {
				f.lingering[uid] = true
			}
			continue
		}
		if !r.answer.Knows(key, string(w.uid)) {
			note(&f.unknown, r, "does not know the channel yet")
		}
		if !r.answer.Closed(key, string(w.uid)) {
			note(&f.unclosed, r, "has events under way")
		}
		if !r.answer.Without(key, string(w.uid), "") {
			note(&f.present, r, "works with it still")
		}
		if w.place != nil {
			if why := r.answer.At(key, string(w.uid), *w.place); why != "" {
				note(&f.elsewhere, r, why)
			}
		}
		if w.uses != "" {
			if why := r.answer.Uses(w.uses); why != "" {
				note(&f.elsewhere, r, why)
			}
		}
		if w.partitions && !r.answer.Partitions {
			note(&f.former, r, "is of an older release, which knows no partitions")
		}
		if w.workflows && !r.answer.Workflows {
			note(&f.former, r, "is of an older release, which knows no workflows")
		}
		if w.shared && !r.answer.Shares(key, string(w.uid)) {
			note(&f.alone, r, "has yet to learn that there will be another subscription")
		}
		for uid, generation := range w.subscriptions {
			if why := r.answer.Has(key, string(w.uid), string(uid), generation); why != "" && f.missing[uid] == "" {
				f.missing[uid] = fmt.Sprintf("dispatcher %s %s", r.replica, why)
			}
		}
		for _, uid := range w.without {
			if !r.answer.Without(key, string(w.uid), string(uid)) {
				f.lingering[uid] = true
			}
		}
	}
	return f
}

// Roll is the former name of Dispatchers.
//
// Deprecated: use Dispatchers.
type Roll = Dispatchers

// NewRoll is the former name of NewDispatchers.
//
// Deprecated: use NewDispatchers.
var NewRoll = NewDispatchers

// Dispatchers polls the dispatcher pods until they have applied a channel's changes. It requeues the channel whenever the poll
// result changes. It is a manager.Runnable.
type Dispatchers struct {
	// Reader lists pods.
	Reader client.Reader
	// Namespace and Labels select the dispatchers' pods. Port is the port of their admin server.
	Namespace string
	Labels    map[string]string
	Port      string
	Logger    *slog.Logger

	caller dispatcherstatus.Caller

	mu      sync.Mutex
	waiting map[types.NamespacedName]*waiting
	circles map[string][]string // Trigger cycles, keyed by the Broker's channel
	notKept map[string][]string // see dispatcherstatus.Answer.LimitsNotKept
	fresh   chan struct{}       // signals a new entry in waiting; capacity 1
	changed chan event.TypedGenericEvent[*v1alpha1.SidestepChannel]
}

type waiting struct {
	want  want
	since time.Time
	found *finding // nil until the first poll
}

// NewDispatchers returns a Dispatchers that polls the pods with the given labels.
func NewDispatchers(reader client.Reader, namespace string, labels map[string]string, port string, logger *slog.Logger) *Dispatchers {
	return &Dispatchers{
		Reader: reader, Namespace: namespace, Labels: labels, Port: port, Logger: logger,
		caller: dispatcherstatus.Caller{Client: &http.Client{
			Transport: &http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: time.Minute, DisableCompression: true},
			Timeout:   pollTimeout,
		}},
		waiting: make(map[types.NamespacedName]*waiting),
		fresh:   make(chan struct{}, 1),
		changed: make(chan event.TypedGenericEvent[*v1alpha1.SidestepChannel], 1024),
	}
}

// Await starts polling the dispatchers in the background, to see whether they have reached the wanted state. It does not block: it returns
// the latest result, or nil if there is none yet. Call Done to stop the polling.
func (r *Dispatchers) Await(key types.NamespacedName, w want) *finding {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := r.waiting[key]
	if at != nil && reflect.DeepEqual(at.want, w) {
		return at.found
	}
	r.waiting[key] = &waiting{want: w, since: time.Now()}
	select {
	case r.fresh <- struct{}{}:
	default:
	}
	return nil
}

// Done stops the polling that Await started for a channel.
func (r *Dispatchers) Done(key types.NamespacedName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiting, key)
}

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (r *Dispatchers) NeedLeaderElection() bool { return true }

// Start polls the dispatchers until ctx ends.
func (r *Dispatchers) Start(ctx context.Context) error {
	defer r.caller.Client.CloseIdleConnections()
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { panics.Restart(ctx, r.Logger, "circles", r.watchWarnings) })
	panics.Restart(ctx, r.Logger, "dispatchers", r.askWhileAwaited)
	return nil
}

func (r *Dispatchers) askWhileAwaited(ctx context.Context) {
	for pause := minPollDelay; ; {
		var tick <-chan time.Time
		if n := r.pending(); n > 0 {
			tick = time.After(pause)
		}
		select {
		case <-ctx.Done():
			return
		case <-r.fresh:
			pause = minPollDelay
			continue
		case <-tick:
		}
		if r.round(ctx) {
			pause = minPollDelay
		} else {
			pause = min(pause*3/2, maxPollDelay)
		}
	}
}

func (r *Dispatchers) pending() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.waiting)
}

// round polls every dispatcher once, and reports whether any result changed.
func (r *Dispatchers) round(ctx context.Context) (news bool) {
	r.mu.Lock()
	wants := make(map[types.NamespacedName]*waiting, len(r.waiting))
	maps.Copy(wants, r.waiting)
	r.mu.Unlock()
	replicas, err := r.replicas(ctx)
	if err != nil {
		r.Logger.Error("list dispatchers", "error", err)
		return false
	}
	keys := slices.Collect(maps.Keys(wants))
	for batch := range slices.Chunk(keys, dispatcherstatus.MaxChannels) {
		replies := r.ask(ctx, replicas, batch)
		for _, key := range batch {
			w := wants[key]
			f := w.want.compare(key.String(), replies)
			f.early = time.Since(w.since) < learnTime
			if r.record(ctx, key, w, &f) {
				news = true
			}
		}
	}
	return news
}

// record saves a poll result and requeues the channel, and reports whether it did. It ignores a result that is unchanged, or that is
// obsolete because Await or Done replaced or ended the wait meanwhile.
func (r *Dispatchers) record(ctx context.Context, key types.NamespacedName, w *waiting, f *finding) bool {
	r.mu.Lock()
	same := r.waiting[key] != w || w.found != nil && reflect.DeepEqual(w.found, f)
	if !same {
		w.found = f
	}
	r.mu.Unlock()
	if !same {
		r.enqueue(ctx, key)
	}
	return !same
}

// enqueue schedules a channel for reconciliation.
func (r *Dispatchers) enqueue(ctx context.Context, key types.NamespacedName) {
	c := new(v1alpha1.SidestepChannel)
	c.Namespace, c.Name = key.Namespace, key.Name
	select {
	case r.changed <- event.TypedGenericEvent[*v1alpha1.SidestepChannel]{Object: c}:
	case <-ctx.Done():
	}
}

func (r *Dispatchers) ask(ctx context.Context, replicas []replica, keys []types.NamespacedName) []reply {
	call := &dispatcherstatus.Call{Channels: make([]string, len(keys))}
	for i, key := range keys {
		call.Channels[i] = key.String()
	}
	return r.call(ctx, replicas, func(replica) *dispatcherstatus.Call { return call })
}

// loads polls the dispatchers for their load. All would report the same backlog, so only the one named in reporter is asked for it.
func (r *Dispatchers) loads(ctx context.Context, replicas []replica, reporter string) []reply {
	return r.call(ctx, replicas, func(to replica) *dispatcherstatus.Call {
		return &dispatcherstatus.Call{Load: true, Waiting: to.name == reporter}
	})
}

func (r *Dispatchers) call(ctx context.Context, replicas []replica, call func(replica) *dispatcherstatus.Call) []reply {
	replies := make([]reply, len(replicas))
	var asking sync.WaitGroup
	for i, to := range replicas {
		asking.Go(func() {
			replies[i] = reply{replica: to.name}
			defer panics.AsError(&replies[i].err)
			replies[i].answer, replies[i].err = r.caller.Call(ctx, to.address, call(to))
			if err := replies[i].err; err != nil {
				r.Logger.Debug("a dispatcher does not answer", "dispatcher", to.name, "error", err)
			}
		})
	}
	asking.Wait()
	return replies
}

// storing reports whether any dispatcher may still write to a payload store. An unresponsive dispatcher counts as writing.
func (r *Dispatchers) storing(ctx context.Context, store string) (bool, error) {
	replicas, err := r.replicas(ctx)
	if err != nil {
		return true, fmt.Errorf("list dispatchers: %w", err)
	}
	return slices.ContainsFunc(r.ask(ctx, replicas, nil), func(a reply) bool {
		return a.err != nil || a.answer.Stores(store)
	}), nil
}

// none reports whether there is no dispatcher at all.
func (r *Dispatchers) none(ctx context.Context) bool {
	replicas, err := r.replicas(ctx)
	return err == nil && len(replicas) == 0
}

type replica struct{ name, address string }

// replicas returns the dispatchers whose process is running, even if they do not respond. Dispatchers that have not started can
// be ignored, because they accept no events until they have loaded all channels.
func (r *Dispatchers) replicas(ctx context.Context) ([]replica, error) {
	var pods corev1.PodList
	if err := r.Reader.List(ctx, &pods, client.InNamespace(r.Namespace), client.MatchingLabels(r.Labels)); err != nil {
		return nil, err
	}
	var out []replica
	for i := range pods.Items {
		if p := &pods.Items[i]; running(p) {
			out = append(out, replica{p.Name, net.JoinHostPort(p.Status.PodIP, r.Port)})
		}
	}
	slices.SortFunc(out, func(a, b replica) int {
		if a.name < b.name {
			return -1
		}
		return 1
	})
	return out, nil
}

func running(p *corev1.Pod) bool {
	if p.Status.PodIP == "" || p.Status.Phase != corev1.PodRunning {
		return false
	}
	return slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return s.State.Running != nil
	})
}
