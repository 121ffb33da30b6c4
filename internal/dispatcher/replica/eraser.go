package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// erasedAtOnce limits concurrent requests to the payload store while a run is erased. A run with a loop may have thousands of objects.
const erasedAtOnce = 16

// To erase a long run, we first search its history for stored answers. The search stops after pagingTimeout, or once it has found
// maxAnswers, so that time is left to delete them.
const (
	pagingTimeout = 20 * time.Second
	maxAnswers    = 20_000
)

// eraser erases all runs with a given ID, including their stored answers and files, and lists the data that it cannot erase.
type eraser struct {
	archive
	store     history.Store
	flows     map[string]bool // flows that the runs belonged to or called, keyed by namespace/name
	hasEvents bool            // events of the run may still be stored, so its files must not be deleted

	mu  sync.Mutex // guards out during concurrent requests to the payload store
	out *adminapi.Forgotten
}

func (e *eraser) remains(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(e.out.Remains, text) {
		e.out.Remains = append(e.out.Remains, text)
	}
}

func (e *eraser) eraseAll(ctx context.Context, c adminapi.Choice) error {
	e.findStoredEvents(ctx, c)
	for i := range e.out.Runs {
		if err := e.eraseRun(ctx, e.out.Runs[i].Key); err != nil && !errors.Is(err, history.ErrNotFound) {
			return err
		}
	}
	if len(e.out.Runs) == history.MaxLimit {
		e.remains("perhaps further runs with this id: ask again")
	}
	if extent, err := e.store.Extent(ctx, c.HistoryQuery(adminapi.RunFilter{})); err != nil || extent.ErasedInFiles {
		e.remains("its bytes in history.db and the write-ahead log, until shortly after SQLite's present readers have finished")
	}
	e.findLifecycleEvents(ctx)
	e.remains("its name, if its flow has deduplicate: a repeat still begins no run")
	e.remains("its events, for as long as retain, Kafka or the payload store keep them")
	e.remains("answers and files that history has not recorded, until they expire")
	e.remains("the bytes of its deleted records, until NATS or PostgreSQL reuses their space")
	e.remains("what steps, sinks, logs, traces and backups have of it")
	return nil
}

// eraseRun erases a run's files, stored answers and history. The history goes last, because it is needed to find the rest.
func (e *eraser) eraseRun(ctx context.Context, key history.Key) error {
	run, err := e.store.Run(ctx, key)
	if err != nil {
		return err
	}
	e.flows[key.Namespace+"/"+key.Flow] = true
	files, callers := new(history.Files), map[flow.Caller]bool{}
	note := func(entry *history.Entry) {
		if entry.Files != nil && files.Own == nil {
			files = entry.Files
		}
		if entry.Caller != "" {
			callers[flow.Caller{Namespace: key.Namespace, ID: entry.Caller}] = true
		}
		for k := range entry.Steps {
			step := &entry.Steps[k]
			if e.flows[step.Target] = true; step.Caller != "" {
				namespace, _, _ := strings.Cut(step.Target, "/")
				callers[flow.Caller{Namespace: namespace, ID: step.Caller}] = true
			}
		}
	}
	if run.Omitted > 0 && !e.eachEntry(ctx, key, func(entry *history.Entry) bool { note(entry); return len(callers) < maxAnswers }) {
		e.remains("perhaps answers of inner flows from the middle of its long run, for a day")
	}
	for i := range run.Entries {
		note(&run.Entries[i])
	}
	gone, err := e.eraseFiles(ctx, run, files)
	if err != nil {
		return err
	}
	if err := e.eraseAnswers(ctx, callers, gone); err != nil {
		return err
	}
	return e.store.Forget(ctx, key)
}

// eachEntry calls visit for each history entry of a run, until visit returns false. It reports whether it visited all entries. With an
// older history server that lacks paging, it always returns false.
func (e *eraser) eachEntry(ctx context.Context, key history.Key, visit func(*history.Entry) bool) bool {
	ctx, cancel := context.WithTimeout(ctx, pagingTimeout)
	defer cancel()
	for skip := 0; ; {
		page, err := e.store.RunPage(ctx, key, skip)
		if err != nil || len(page.Entries) == 0 {
			return err == nil
		}
		for i := range page.Entries {
			if skip++; !visit(&page.Entries[i]) {
				return false
			}
		}
	}
}

// eraseFiles deletes a run's files and returns the deleted objects. A dead-lettered run keeps its files for a redrive.
func (e *eraser) eraseFiles(ctx context.Context, run *history.Run, files *history.Files) (gone []string, _ error) {
	if !e.hasEvents && run.Status != history.Dead && e.engine.Claims != nil {
		requests, ctx := errgroup.WithContext(ctx)
		requests.SetLimit(erasedAtOnce)
		for _, place := range files.Own {
			requests.Go(func() error {
				store, object, _ := strings.Cut(place, " ")
				isGone, err := e.engine.Claims.Room().Erase(ctx, run.Namespace, store, object)
				e.mu.Lock()
				defer e.mu.Unlock()
				if isGone {
					gone = append(gone, object)
				}
				return err
			})
		}
		if err := requests.Wait(); err != nil {
			return nil, err
		}
	}
	e.out.Files += len(gone)
	if left := files.Others + len(files.Own) - len(gone); left > 0 {
		e.remains("up to %d of its files in %s, until no event needs them and they expire in the payload store", left, run.Flow)
		if time.Now().Before(files.LinkedUntil) {
			e.remains("signed URLs, which may serve these files until %s", files.LinkedUntil.UTC().Format(time.RFC3339))
		}
	}
	return gone, nil
}

func (e *eraser) eraseAnswers(ctx context.Context, callers map[flow.Caller]bool, goneFiles []string) error {
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(erasedAtOnce)
	for caller := range callers {
		requests.Go(func() error {
			answer, err := e.Dispatcher.ForgetAnswer(ctx, caller)
			if err != nil || answer == nil {
				return err
			}
			e.mu.Lock()
			defer e.mu.Unlock()
			e.out.Answers++
			if event := answer.Event; event != nil && event.Payload != nil && !slices.Contains(goneFiles, payload.Object(event.Payload)) {
				e.remains("the data of its large answer, until that expires in the payload store")
			}
			return nil
		})
	}
	return requests.Wait()
}

func (e *eraser) findStoredEvents(ctx context.Context, c adminapi.Choice) {
	stored, err := e.Runs(ctx, c.OfID().OfRuns(), false)
	if e.hasEvents = err != nil; err != nil {
		e.remains("perhaps dead letters: the store could not be searched")
	}
	for i := range stored {
		switch r := &stored[i]; r.Reason {
		case adminapi.Cancelled:
			e.remains("the note of its cancellation, and any stored event until that is due")
			continue
		case adminapi.AsDeadLetter:
			e.remains(`its dead letter at %s, with its data: "dead drop --id" deletes that`, r.Step)
		default:
			e.remains("its event that is stored for %s", r.Step)
		}
		e.hasEvents = true
	}
}

// findLifecycleEvents warns in e.out.Remains about undelivered lifecycle events, which may contain the run's output. They cannot
// be erased, because a log does not support deleting single records.
func (e *eraser) findLifecycleEvents(ctx context.Context) {
	keeper, hasSideLogs := e.engine.Backend.(backend.SideKeeper)
	if !hasSideLogs {
		return
	}
	names, err := keeper.SideLogs(ctx)
	if err != nil {
		e.remains("perhaps lifecycle events with its output: the store could not be searched")
	}
	for _, name := range names {
		if log, group, purpose, _ := backend.ParseSideLog(name); purpose == sidelog.Lifecycle && e.flows[log] {
			if lag, err := e.engine.Backend.Lag(ctx, name, group); err != nil || lag.Records > 0 {
				e.remains("perhaps lifecycle events with its output: those of %s wait for their sink, for up to a day", log)
			}
		}
	}
}
