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

// A process that starts while the payload store is away cannot know which runs are cancelled or migrated. So the backend says in
// which namespaces there are any, by an empty side log at one of their steps. Only those namespaces wait for the store.

// cancelledFlag is the purpose of these side logs.
const cancelledFlag = backend.FlagPrefix + "cancelled"

// flagsInterval is how often a process that knows cancellations looks for missing flags.
const flagsInterval = 30 * time.Second

// flags are the side logs of that purpose, by namespace.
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

// raiseFlag flags the namespace of s, for as long as s has its log. A backend that refuses is asked again by keepFlags: it must
// not keep a run from being cancelled.
func (reg *Registry) raiseFlag(ctx context.Context, s *flow.Step) {
	if !reg.Sides.Possible() {
		return
	}
	if err := backend.EnsureSideLog(ctx, reg.Backend, sidelog.Name(s, cancelledFlag)); err != nil && ctx.Err() == nil && reg.Logger.MayWarn(cancelledFlag) {
		reg.Logger.Warn("the backend cannot note that a namespace has cancellations; trying again. "+
			"Until then a dispatcher that starts without its payload store would not heed them", "namespace", s.Channel.Namespace, "error", err)
	}
}

// keepFlags raises the flags that are missing: an older release has made the cancellation, or the flag has gone with its step.
// With lower it also deletes those of namespaces without cancellations.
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
		return // until the next time
	}
	for namespace, names := range raised {
		if lower && !wanted[namespace] && !reg.known.holdsEverywhere() {
			for _, name := range names {
				_ = reg.Backend.DeleteLog(ctx, name) // likewise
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

// holdsEverywhere reports whether some cancellation is for all namespaces, and so may have flags in any.
func (m *cancellations) holdsEverywhere() bool {
	for _, c := range m.byName() {
		if c.Namespace == "" {
			return true
		}
	}
	return false
}

// flagCache has the last list of flags, which all tasks share while the cancellations are not known.
type flagCache struct {
	listing singleflight.Group
	last    atomic.Pointer[listedFlags]
}

type listedFlags struct {
	flags
	err   error
	at    time.Time
	epoch uint64 // a newer table may have brought another backend
}

// mayBeCancelled reports whether a namespace that could cancel an event at s has a flag, or the backend does not say.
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
