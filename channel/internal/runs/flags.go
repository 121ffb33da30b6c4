package runs

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// At startup, tasks must wait until cancellations and migrations are loaded from the payload store, which may be down. Namespaces that have
// neither should not have to wait. So we flag the namespaces that do have some, by creating an empty side log in the backend.

// cancelledFlag names an empty side log that works like a marker file: if it exists, its namespace has cancellations or migrations.
const cancelledFlag = backend.FlagPrefix + "cancelled"

// flagsInterval is how often a process checks that each namespace with cancellations has a cancelledFlag log.
const flagsInterval = 30 * time.Second

// flags maps each namespace to the names of its cancelledFlag side logs.
type flags map[string][]string

func (reg *Registry) listFlags(ctx context.Context) (flags, error) {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	names, err := reg.Sides.List(ctx)
	all := make(flags)
	for _, name := range names {
		if log, _, purpose, _ := backend.ParseSideLog(name); purpose == cancelledFlag {
			all[namespaceOf(log)] = append(all[namespaceOf(log)], name)
		}
	}
	return all, err
}

func namespaceOf(log string) string {
	namespace, _, _ := strings.Cut(log, "/")
	return namespace
}

// raiseFlag marks the namespace of s as having cancellations, by creating an empty side log for s. That side log is deleted along with the
// step's own log. An error must not prevent a cancellation, so it is only logged, and keepFlags retries later.
func (reg *Registry) raiseFlag(ctx context.Context, s *flow.Step) {
	if !reg.Sides.Possible() {
		return
	}
	if err := backend.EnsureSideLog(ctx, reg.Backend, sidelog.Name(s, cancelledFlag)); err != nil && ctx.Err() == nil && reg.Logger.MayWarn(cancelledFlag) {
		reg.Logger.Warn("the backend cannot note that a namespace has cancellations; trying again. "+
			"Until then a dispatcher that starts without its payload store would not heed them", "namespace", s.Channel.Namespace, "error", err)
	}
}

// keepFlags creates any missing cancelledFlag logs. Every namespace with cancellations or migrations needs one. It may have been deleted
// along with a step, or an older release may never have created it. Pass true to also delete the flag logs that are no longer needed.
func (reg *Registry) keepFlags(ctx context.Context, lower bool) {
	wanted := make(map[string]bool)
	for _, c := range reg.known.byName() {
		wanted[namespaceOf(c.Channel)] = true
	}
	for _, m := range reg.migrations.all() {
		wanted[namespaceOf(m.Workflow)] = true
	}
	if len(wanted) == 0 && !lower {
		return
	}
	raised, err := reg.listFlags(ctx)
	if err != nil {
		return // the next call tries again
	}
	for namespace, names := range raised {
		if lower && !wanted[namespace] && !reg.known.holdsEverywhere() {
			for _, name := range names {
				_ = reg.Backend.DeleteLog(ctx, name) // on failure, a later call tries again
			}
		}
		delete(wanted, namespace)
	}
	for s := range reg.Tables.Current().Steps() {
		if wanted[s.Channel.Namespace] && !s.Channel.Draining {
			reg.raiseFlag(ctx, s)
			delete(wanted, s.Channel.Namespace)
		}
	}
}

// holdsEverywhere reports whether any cancellation applies to all namespaces.
func (m *cancellations) holdsEverywhere() bool {
	for _, c := range m.byName() {
		if c.Namespace == "" {
			return true
		}
	}
	return false
}

// flagCache caches which namespaces are flagged as having cancellations. Tasks use it only until the cancellations are loaded.
type flagCache struct {
	listing singleflight.Group
	last    atomic.Pointer[listedFlags]
}

type listedFlags struct {
	flags
	err   error
	at    time.Time
	epoch uint64 // the configuration version at the time of listing; a newer version may add a backend, so the list is then read again
}

// mayBeCancelled reports whether e's run might be cancelled, while the cancellations are not loaded yet. It returns true if a cancelledFlag
// log exists in the namespace of s, or of a flow that called s's flow. On error it also returns true.
func (reg *Registry) mayBeCancelled(ctx context.Context, s *flow.Step, e *event.Event) bool {
	list, epoch := reg.flags.last.Load(), reg.Tables.Current().Epoch()
	if list == nil || list.epoch != epoch || time.Since(list.at) > CancellationsPoll {
		listed, _, _ := reg.flags.listing.Do(strconv.FormatUint(epoch, 10), func() (any, error) {
			all, err := reg.listFlags(ctx)
			return &listedFlags{all, err, time.Now(), epoch}, nil
		})
		list = listed.(*listedFlags)
		reg.flags.last.Store(list)
	}
	for namespace := range list.flags {
		if (&Cancellation{Namespace: namespace}).holdsFor(s, flow.ContextOf(e)) {
			return true
		}
	}
	return list.err != nil
}
