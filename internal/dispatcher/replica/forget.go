package replica

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Forget implements adminapi.Archive.
func (a archive) Forget(ctx context.Context, c adminapi.Choice) (adminapi.Forgotten, error) {
	return askHistory(ctx, a, c.Namespace, time.Minute, func(ctx context.Context, s history.Store) (out adminapi.Forgotten, err error) {
		c.Limit = history.MaxLimit
		if out.Runs, err = s.List(ctx, c.HistoryQuery(adminapi.RunFilter{})); err != nil {
			return out, err
		}
		extent, err := s.Extent(ctx, c.HistoryQuery(adminapi.RunFilter{}))
		if err != nil {
			return out, err
		}
		if extent.Damaged {
			out.Remains = []string{"perhaps a copy in " + adminapi.DamagedFile}
		}
		if err := adminapi.MayForget(c.ID, out.Runs, extent.Damaged); err != nil {
			return out, err
		}
		// Continue with the run's recorded ID and source, because the caller may have named the run by its $workflow.id instead.
		c.Namespace, c.Source, c.ID = out.Runs[0].Namespace, out.Runs[0].Source, out.Runs[0].ID
		if err := awaited(ctx, s, c.OfID()); err != nil {
			return out, err
		}
		e := eraser{archive: a, store: s, out: &out, flows: map[string]bool{}}
		if err := e.eraseAll(ctx, c); err != nil {
			return out, &adminapi.Error{Status: http.StatusServiceUnavailable, Text: fmt.Sprintf("not all was erased, so ask again: %v", err)}
		}
		return out, a.Forgotten(ctx, c)
	})
}

// awaited returns an error if a run with c.ID is unfinished in any flow. It is then too early to erase even the finished ones: a nested run
// has the same ID as its outer run, which may still need the nested run's answer.
func awaited(ctx context.Context, s history.Store, c adminapi.Choice) error {
	open, err := s.List(ctx, c.HistoryQuery(adminapi.RunFilter{Statuses: []history.Status{history.Unfinished}}))
	if len(open) == 0 {
		return err
	}
	return adminapi.MayForget(c.ID, open, false)
}

// Forgotten implements adminapi.Archive.
func (a archive) Forgotten(_ context.Context, c adminapi.Choice) error {
	a.erased.add(c)
	return nil
}

// erasures lists erased runs so that they can be filtered out of the in-memory history, which does not support deletion.
type erasures struct {
	mu    sync.Mutex
	all   []erasure
	usage budget.Usage // number of erasures per namespace
}

type erasure struct {
	namespace, source, id string
	at                    time.Time
}

// Limits on the number of erasures that a process remembers, and on the combined length of namespace, source and ID.
const (
	maxErasures     = 10_000
	maxErasureBytes = 2 << 10
)

func (e *erasures) add(c adminapi.Choice) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(c.Namespace)+len(c.Source)+len(c.ID) > maxErasureBytes {
		return
	}
	e.all = append(e.all, erasure{c.Namespace, c.Source, c.ID, time.Now()})
	if e.usage.Add(c.Namespace, 1); len(e.all) > maxErasures {
		largest := e.usage.Largest()
		oldest := slices.IndexFunc(e.all, func(x erasure) bool { return x.namespace == largest })
		e.all = slices.Delete(e.all, oldest, oldest+1)
		e.usage.Add(largest, -1)
	}
}

func (e *erasures) hide(events []adminapi.Event) []adminapi.Event {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.DeleteFunc(events, func(event adminapi.Event) bool {
		id := event.ID()
		return len(event.UnderWay) == 0 && slices.ContainsFunc(e.all, func(x erasure) bool {
			return x.id == id && x.source == event.Source() && x.namespace == event.Hops[0].Namespace && event.Last().Before(x.at)
		})
	})
}
