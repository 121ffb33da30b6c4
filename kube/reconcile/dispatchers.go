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

// How often dispatchers are asked: soon after something was written, and then
// ever more seldom.
const (
	askFirst   = 10 * time.Millisecond
	askMost    = time.Second
	askTimeout = 2 * time.Second
)

// learnTime is how long dispatchers may take to learn of a change before a status names a late dispatcher.
const learnTime = 3 * time.Second

// want is the state of a channel that dispatchers are expected to reach.
type want struct {
	uid types.UID
	// subscriptions that every dispatcher is to deliver to: generations by UID.
	subscriptions map[types.UID]int64
	// without are subscriptions that none is to know any more.
	without []types.UID
	// place is where every one has to be with the log, nil for wherever it is; and uses
	// the ID of a backend that it has to have opened, "" for none.
	place *dispatcherstatus.Place
	uses  string
	// shared: none may delete a payload early any more.
	shared bool
	// partitions: all have to know logs in several; workflows: all have to run workflows.
	partitions, workflows bool
}

// finding sums up the dispatchers' answers about a want. Texts are for users.
type finding struct {
	// replicas that are asked; none is a finding, too.
	replicas int
	// early: the want is younger than learnTime.
	early bool
	// unknown is which of them does not resolve the channel, "" for none;
	// unclosed which of them may still take events for it, and present which
	// still works with it.
	unknown, unclosed, present string
	// elsewhere is which of them is not where want.place says, or does not use want.uses;
	// alone which may still delete payloads early; "" for none.
	elsewhere, alone string
	// former is which of them knows no partitions or workflows, "" for none.
	former string
	// missing says, by UID, why a subscription is not delivered to. Working subscriptions have no entry.
	missing map[types.UID]string
	// lingering are the subscriptions of want.without that some dispatcher still knows.
	lingering map[types.UID]bool
}

// reply of one dispatcher.
type reply struct {
	replica string
	answer  *dispatcherstatus.Answer
	err     error
}

// look sums up the dispatchers' answers.
func (w *want) look(key string, replies []reply) finding {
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

// Roll is Dispatchers.
//
// Deprecated: use Dispatchers.
type Roll = Dispatchers

// NewRoll is NewDispatchers.
//
// Deprecated: use NewDispatchers.
var NewRoll = NewDispatchers

// Dispatchers asks the dispatchers about the states that channels wait for, and has the channels
// looked at again when the answer changes. It is a manager.Runnable.
type Dispatchers struct {
	// Reader lists pods.
	Reader client.Reader
	// Namespace and Labels of the dispatchers' pods, and the port of their
	// admin server.
	Namespace string
	Labels    map[string]string
	Port      string
	Logger    *slog.Logger

	caller dispatcherstatus.Caller

	mu      sync.Mutex
	waiting map[types.NamespacedName]*waiting
	circles map[string][]string // see dispatcherstatus.Answer
	fresh   chan struct{}       // one place
	changed chan event.TypedGenericEvent[*v1alpha1.SidestepChannel]
}

type waiting struct {
	want  want
	since time.Time
	found *finding // nil: not asked yet
}

// NewDispatchers makes Dispatchers that nobody waits for.
func NewDispatchers(reader client.Reader, namespace string, labels map[string]string, port string, logger *slog.Logger) *Dispatchers {
	return &Dispatchers{
		Reader: reader, Namespace: namespace, Labels: labels, Port: port, Logger: logger,
		caller: dispatcherstatus.Caller{Client: &http.Client{
			Transport: &http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: time.Minute, DisableCompression: true},
			Timeout:   askTimeout,
		}},
		waiting: make(map[types.NamespacedName]*waiting),
		fresh:   make(chan struct{}, 1),
		changed: make(chan event.TypedGenericEvent[*v1alpha1.SidestepChannel], 1024),
	}
}

// Await asks the dispatchers for w until Done is called. It returns the latest finding, or nil if
// there is none yet.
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

// Done stops the asking that Await began.
func (r *Dispatchers) Done(key types.NamespacedName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiting, key)
}

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (r *Dispatchers) NeedLeaderElection() bool { return true }

// Start asks until ctx ends.
func (r *Dispatchers) Start(ctx context.Context) error {
	defer r.caller.Client.CloseIdleConnections()
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { panics.Restart(ctx, r.Logger, "circles", r.watchCircles) })
	panics.Restart(ctx, r.Logger, "dispatchers", r.askWhileAwaited)
	return nil
}

func (r *Dispatchers) askWhileAwaited(ctx context.Context) {
	for pause := askFirst; ; {
		var tick <-chan time.Time
		if n := r.pending(); n > 0 {
			tick = time.After(pause)
		}
		select {
		case <-ctx.Done():
			return
		case <-r.fresh:
			pause = askFirst
			continue
		case <-tick:
		}
		if r.round(ctx) {
			pause = askFirst
		} else {
			pause = min(pause*3/2, askMost)
		}
	}
}

func (r *Dispatchers) pending() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.waiting)
}

// round asks every dispatcher once, and reports whether anything new was heard.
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
			f := w.want.look(key.String(), replies)
			f.early = time.Since(w.since) < learnTime
			if r.heard(ctx, key, w, &f) {
				news = true
			}
		}
	}
	return news
}

// heard keeps a finding, unless something else is awaited by now.
func (r *Dispatchers) heard(ctx context.Context, key types.NamespacedName, w *waiting, f *finding) bool {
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

// enqueue has a channel reconciled.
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

// loads asks how much the dispatchers have to do. One of them alone, the teller, has to ask the
// backends how many events wait.
func (r *Dispatchers) loads(ctx context.Context, replicas []replica, teller string) []reply {
	return r.call(ctx, replicas, func(to replica) *dispatcherstatus.Call {
		return &dispatcherstatus.Call{Load: true, Waiting: to.name == teller}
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

// storing reports whether a dispatcher may write to a payload store. A dispatcher that does not
// answer is assumed to.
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

// replicas returns the dispatchers whose process runs, and so may work from a table. A dispatcher
// that has not come up yet takes no events before it knows all channels. A dispatcher that does not
// answer counts until it is gone.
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
