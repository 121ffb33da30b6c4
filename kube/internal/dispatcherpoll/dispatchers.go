package dispatcherpoll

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

// Want is the state of a channel that dispatchers are expected to reach.
type Want struct {
	UID types.UID
	// Subscriptions maps each subscription's UID to the generation of that subscription that every dispatcher must be using.
	Subscriptions map[types.UID]int64
	// Without lists the subscriptions that every dispatcher must have dropped.
	Without []types.UID
	// Place, if set, names the backends that every dispatcher must use for the channel's log. Uses, if set, is the ID of a backend that
	// every dispatcher must have opened.
	Place *dispatcherstatus.Place
	Uses  string
	// Shared requires every dispatcher to stop deleting payloads right after delivery, because a second subscription may need them.
	Shared bool
	// Partitions and Workflows require every dispatcher to support partitioned logs and workflows, respectively.
	Partitions, Workflows bool
	// Streams requires every dispatcher to support sources and sinks.
	Streams bool
}

// Finding describes how the dispatchers differ from the wanted state. Its strings are messages for users, or "" if all is well.
type Finding struct {
	// Replicas is the number of dispatchers that were polled. It may be zero.
	Replicas int
	// Early is true if polling for this state began less than learnTime ago.
	Early bool
	// Unknown names a dispatcher that does not know the channel yet. For a deleted channel, Unclosed names one that still accepts its
	// events, and Present names one that still uses it at all.
	Unknown, Unclosed, Present string
	// Elsewhere names a dispatcher that has not switched to the wanted backends. Alone names one that still assumes a single subscription,
	// and so deletes payloads right after delivery.
	Elsewhere, Alone string
	// Former names a dispatcher that is too old to support partitions, workflows, sources or sinks.
	Former string
	// Missing maps a subscription's UID to the reason why it gets no deliveries. Working subscriptions have no entry.
	Missing map[types.UID]string
	// Lingering holds the removed subscriptions that some dispatcher still uses.
	Lingering map[types.UID]bool
}

// Reply is the result of polling one dispatcher.
type Reply struct {
	Replica string
	Answer  *dispatcherstatus.Answer
	Err     error
}

// compare checks the dispatchers' replies against the wanted state.
func (w *Want) compare(key string, replies []Reply) Finding {
	f := Finding{Replicas: len(replies), Missing: map[types.UID]string{}, Lingering: map[types.UID]bool{}}
	note := func(to *string, r *Reply, why string) {
		if *to == "" {
			*to = fmt.Sprintf("dispatcher %s %s", r.Replica, why)
		}
	}
	for i := range replies {
		r := &replies[i]
		if r.Err != nil {
			for _, to := range []*string{&f.Unknown, &f.Unclosed, &f.Present, &f.Elsewhere, &f.Alone, &f.Former} {
				note(to, r, "does not answer")
			}
			for uid := range w.Subscriptions {
				f.Missing[uid] = f.Unknown
			}
			for _, uid := range w.Without {
				f.Lingering[uid] = true
			}
			continue
		}
		if !r.Answer.Knows(key, string(w.UID)) {
			note(&f.Unknown, r, "does not know the channel yet")
		}
		if !r.Answer.Closed(key, string(w.UID)) {
			note(&f.Unclosed, r, "has events under way")
		}
		if !r.Answer.Without(key, string(w.UID), "") {
			note(&f.Present, r, "works with it still")
		}
		if w.Place != nil {
			if why := r.Answer.At(key, string(w.UID), *w.Place); why != "" {
				note(&f.Elsewhere, r, why)
			}
		}
		if w.Uses != "" {
			if why := r.Answer.Uses(w.Uses); why != "" {
				note(&f.Elsewhere, r, why)
			}
		}
		if w.Partitions && !r.Answer.Partitions {
			note(&f.Former, r, "is of an older release, which knows no partitions")
		}
		if w.Workflows && !r.Answer.Workflows {
			note(&f.Former, r, "is of an older release, which knows no workflows")
		}
		if w.Streams && !r.Answer.Streams {
			note(&f.Former, r, "is of an older release, which knows no sources and sinks")
		}
		if w.Shared && !r.Answer.Shares(key, string(w.UID)) {
			note(&f.Alone, r, "has yet to learn that there will be another subscription")
		}
		for uid, generation := range w.Subscriptions {
			if why := r.Answer.Has(key, string(w.UID), string(uid), generation); why != "" && f.Missing[uid] == "" {
				f.Missing[uid] = fmt.Sprintf("dispatcher %s %s", r.Replica, why)
			}
		}
		for _, uid := range w.Without {
			if !r.Answer.Without(key, string(w.UID), string(uid)) {
				f.Lingering[uid] = true
			}
		}
	}
	return f
}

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
	want  Want
	since time.Time
	found *Finding // nil until the first poll
}

// New returns a Dispatchers that polls the pods with the given labels.
func New(reader client.Reader, namespace string, labels map[string]string, port string, logger *slog.Logger) *Dispatchers {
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
func (r *Dispatchers) Await(key types.NamespacedName, w Want) *Finding {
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

// Changed returns a Go channel that receives each SidestepChannel whose poll result or warnings have changed.
func (r *Dispatchers) Changed() <-chan event.TypedGenericEvent[*v1alpha1.SidestepChannel] {
	return r.changed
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
		if r.Round(ctx) {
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

// Round polls every dispatcher once, and reports whether any result changed.
func (r *Dispatchers) Round(ctx context.Context) (news bool) {
	r.mu.Lock()
	wants := make(map[types.NamespacedName]*waiting, len(r.waiting))
	maps.Copy(wants, r.waiting)
	r.mu.Unlock()
	replicas, err := r.Replicas(ctx)
	if err != nil {
		r.Logger.Error("list dispatchers", "error", err)
		return false
	}
	keys := slices.Collect(maps.Keys(wants))
	for batch := range slices.Chunk(keys, dispatcherstatus.MaxChannels) {
		replies := r.Ask(ctx, replicas, batch)
		for _, key := range batch {
			w := wants[key]
			f := w.want.compare(key.String(), replies)
			f.Early = time.Since(w.since) < learnTime
			if r.record(ctx, key, w, &f) {
				news = true
			}
		}
	}
	return news
}

// record saves a poll result and requeues the channel, and reports whether it did. It ignores a result that is unchanged, or that is
// obsolete because Await or Done replaced or ended the wait meanwhile.
func (r *Dispatchers) record(ctx context.Context, key types.NamespacedName, w *waiting, f *Finding) bool {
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

// Ask polls the given dispatchers once. keys names the channels to ask about, and may be nil.
func (r *Dispatchers) Ask(ctx context.Context, replicas []replica, keys []types.NamespacedName) []Reply {
	call := &dispatcherstatus.Call{Channels: make([]string, len(keys))}
	for i, key := range keys {
		call.Channels[i] = key.String()
	}
	return r.call(ctx, replicas, func(replica) *dispatcherstatus.Call { return call })
}

// Loads polls the dispatchers for their load. All would report the same backlog, so only the one named in reporter is asked for it.
func (r *Dispatchers) Loads(ctx context.Context, replicas []replica, reporter string) []Reply {
	return r.call(ctx, replicas, func(to replica) *dispatcherstatus.Call {
		return &dispatcherstatus.Call{Load: true, Waiting: to.name == reporter}
	})
}

func (r *Dispatchers) call(ctx context.Context, replicas []replica, call func(replica) *dispatcherstatus.Call) []Reply {
	replies := make([]Reply, len(replicas))
	var asking sync.WaitGroup
	for i, to := range replicas {
		asking.Go(func() {
			replies[i] = Reply{Replica: to.name}
			defer panics.AsError(&replies[i].Err)
			replies[i].Answer, replies[i].Err = r.caller.Call(ctx, to.address, call(to))
			if err := replies[i].Err; err != nil {
				r.Logger.Debug("a dispatcher does not answer", "dispatcher", to.name, "error", err)
			}
		})
	}
	asking.Wait()
	return replies
}

// Storing reports whether any dispatcher may still write to a payload store. An unresponsive dispatcher counts as writing.
func (r *Dispatchers) Storing(ctx context.Context, store string) (bool, error) {
	replicas, err := r.Replicas(ctx)
	if err != nil {
		return true, fmt.Errorf("list dispatchers: %w", err)
	}
	return slices.ContainsFunc(r.Ask(ctx, replicas, nil), func(a Reply) bool {
		return a.Err != nil || a.Answer.Stores(store)
	}), nil
}

// None reports whether there is no dispatcher at all.
func (r *Dispatchers) None(ctx context.Context) bool {
	replicas, err := r.Replicas(ctx)
	return err == nil && len(replicas) == 0
}

type replica struct{ name, address string }

// Replicas returns the dispatchers whose process is running, even if they do not respond. Dispatchers that have not started can
// be ignored, because they accept no events until they have loaded all channels.
func (r *Dispatchers) Replicas(ctx context.Context) ([]replica, error) {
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
