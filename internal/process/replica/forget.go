package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/engine/history"
	"github.com/sidestep-dev/sidestep/internal/ops/adminapi"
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
		c.Namespace, c.Source, c.ID = out.Runs[0].Namespace, out.Runs[0].Source, out.Runs[0].ID // which may have been a $workflow.id
		if err := awaited(ctx, s, c.OfID()); err != nil {
			return out, err
		}
		for i := range out.Runs {
			if err := a.erase(ctx, s, out.Runs[i].Key, &out); err != nil && !errors.Is(err, history.ErrNotFound) {
				return out, &adminapi.Error{Status: http.StatusServiceUnavailable, Text: fmt.Sprintf("not all was erased, so ask again: %v", err)}
			}
		}
		out.Remains = append(slices.Compact(out.Remains), a.remains(ctx, c, len(out.Runs))...)
		return out, a.Forgotten(ctx, c)
	})
}

// awaited refuses an id that is unfinished in any flow: an outer run may still need the answer of an inner one.
func awaited(ctx context.Context, s history.Store, c adminapi.Choice) error {
	open, err := s.List(ctx, c.HistoryQuery(adminapi.RunFilter{Statuses: []history.Status{history.Unfinished}}))
	if len(open) == 0 {
		return err
	}
	return adminapi.MayForget(c.ID, open, false)
}

// erase takes the answer first: once the run is gone, nothing says where that is.
func (a archive) erase(ctx context.Context, s history.Store, key history.Key, out *adminapi.Forgotten) error {
	run, err := s.Run(ctx, key)
	if err != nil {
		return err
	}
	if at := slices.IndexFunc(run.Entries, func(e history.Entry) bool { return e.Caller != "" }); at >= 0 {
		answer, err := a.Dispatcher.ForgetAnswer(ctx, flow.Caller{Namespace: key.Namespace, ID: run.Entries[at].Caller})
		if err != nil {
			return err
		}
		if answer != nil {
			if out.Answers++; answer.Event != nil && answer.Event.Payload != nil {
				out.Remains = append(out.Remains, "the data of its large answer, until that expires in the payload store")
			}
		}
	}
	return s.Forget(ctx, key)
}

// remains says what is left of an id, of which so many runs were erased.
func (a archive) remains(ctx context.Context, c adminapi.Choice, erased int) (all []string) {
	if erased == history.MaxLimit {
		all = append(all, "perhaps further runs with this id: ask again")
	}
	stored, err := a.Runs(ctx, c.OfID().OfRuns(), false)
	if err != nil {
		all = append(all, "perhaps dead letters: the store could not be searched")
	}
	for i := range stored {
		switch r := &stored[i]; r.Reason {
		case adminapi.AsDeadLetter:
			all = append(all, "its dead letter at "+r.Step+`, with its data: "dead drop --id" deletes that`)
		case adminapi.Cancelled:
			all = append(all, "the note of its cancellation, and any stored event until that is due")
		default:
			all = append(all, "its event that is stored for "+r.Step)
		}
	}
	return append(slices.Compact(all),
		"its name, if its flow has deduplicate: a repeat still begins no run",
		"its events, for as long as retain, Kafka or the payload store keep them",
		"the bytes of its deleted records, until NATS or PostgreSQL reuses their space",
		"what steps, sinks, logs, traces and backups have of it")
}

// Forgotten implements adminapi.Archive.
func (a archive) Forgotten(_ context.Context, c adminapi.Choice) error {
	a.erased.add(c)
	return nil
}

// erasures hides erased runs among the recent calls, whose memory can only be overwritten.
type erasures struct {
	mu  sync.Mutex
	all []erasure
}

type erasure struct {
	namespace, source, id string
	at                    time.Time
}

// A process remembers so many erasures, of names up to that length.
const (
	mostErasures  = 10_000
	longestErased = 2 << 10
)

func (e *erasures) add(c adminapi.Choice) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(c.Namespace)+len(c.Source)+len(c.ID) <= longestErased {
		e.all = append(e.all[max(0, len(e.all)+1-mostErasures):], erasure{c.Namespace, c.Source, c.ID, time.Now()})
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
