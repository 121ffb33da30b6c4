package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// archive serves the history of runs. It implements adminapi.Archive.
type archive struct{ *operator }

// askHistory runs a query against a namespace's history database with a timeout, and maps errors to HTTP statuses.
func askHistory[T any](ctx context.Context, a archive, namespace string, timeout time.Duration, ask func(context.Context, history.Store) (T, error)) (answer T, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var store history.Store
	if a.engine.RunHistory == nil {
		err = fmt.Errorf("%w: this program has no database for it", history.ErrOff)
	} else if store, err = a.engine.RunHistory(namespace); err == nil {
		answer, err = ask(ctx, store)
	}
	switch {
	case err == nil, errors.As(err, new(*adminapi.Error)):
		return answer, err
	case errors.Is(err, history.ErrOff):
		return answer, &adminapi.Error{Status: http.StatusNotImplemented, Text: err.Error()}
	case errors.Is(err, history.ErrQuery):
		return answer, &adminapi.Error{Status: http.StatusBadRequest, Text: err.Error()}
	case errors.Is(err, context.DeadlineExceeded):
		return answer, fmt.Errorf("the database of history has not answered within %s", timeout)
	}
	return answer, fmt.Errorf("the database of history cannot be asked: %w", err)
}

// Reach implements adminapi.Archive.
func (a archive) Reach(ctx context.Context, c adminapi.Choice) (adminapi.Reach, error) {
	extent, err := askHistory(ctx, a, c.Namespace, locateTimeout, func(ctx context.Context, s history.Store) (history.Extent, error) {
		return s.Extent(ctx, c.HistoryQuery(adminapi.RunFilter{}))
	})
	var refused *adminapi.Error
	switch {
	case err == nil:
		return adminapi.Reach{Extent: extent}, nil
	case errors.As(err, &refused) && refused.Status == http.StatusNotImplemented:
		return adminapi.Reach{Off: err.Error()}, nil
	}
	return adminapi.Reach{Away: err.Error()}, nil
}

// Summaries implements adminapi.Archive.
func (a archive) Summaries(ctx context.Context, c adminapi.Choice, f adminapi.RunFilter) ([]history.Summary, error) {
	return askHistory(ctx, a, c.Namespace, searchTimeout, func(ctx context.Context, s history.Store) ([]history.Summary, error) {
		return s.List(ctx, c.HistoryQuery(f))
	})
}

// Counts implements adminapi.Archive.
func (a archive) Counts(ctx context.Context, c adminapi.Choice, f adminapi.RunFilter, by history.Grouping) ([]history.Count, error) {
	return askHistory(ctx, a, c.Namespace, searchTimeout, func(ctx context.Context, s history.Store) ([]history.Count, error) {
		return s.Count(ctx, c.HistoryQuery(f), by)
	})
}

// Limits on the runs shown for one ID, in total and per flow. Nested runs have the ID of their outer run. Without the per-flow
// limit, a flow that is called in a loop could push the outer run off the list.
const (
	maxShown        = 20
	maxShownPerFlow = 5
)

// Recorded implements adminapi.Archive.
func (a archive) Recorded(ctx context.Context, c adminapi.Choice, data bool) (adminapi.Recorded, error) {
	reach, _ := a.Reach(ctx, c)
	if reach.Off+reach.Away != "" {
		return adminapi.Recorded{Reach: reach}, nil
	}
	found, err := askHistory(ctx, a, c.Namespace, searchTimeout, func(ctx context.Context, s history.Store) (adminapi.Recorded, error) {
		return a.read(ctx, s, c, data)
	})
	if refused, is := errors.AsType[*adminapi.Error](err); is && refused.Status == http.StatusBadRequest {
		return found, err
	}
	if found.Reach = reach; err != nil {
		found.Runs, found.Reach.Away = nil, err.Error()
	}
	return found, nil
}

// pageBytes is the soft limit on a page's JSON size. Once it is reached, no further run is added.
const pageBytes = 8 << 20

func (a archive) read(ctx context.Context, s history.Store, c adminapi.Choice, data bool) (found adminapi.Recorded, err error) {
	var told []history.Summary
	if told, found.More, err = runsToShow(ctx, s, c); err != nil {
		return found, err
	}
	if c.After != "" {
		cursor, skip, isInRun := strings.Cut(c.After, entriesSeparator)
		last := slices.IndexFunc(told, func(r history.Summary) bool { return r.Cursor == cursor })
		if last < 0 {
			return found, &adminapi.Error{Status: http.StatusBadRequest, Text: fmt.Sprintf("after is %.32q, which is not among the latest runs with this id: ask again without it", c.After)}
		}
		if isInRun {
			return a.readEntries(ctx, s, &told[last], skip, data)
		}
		told = told[last+1:]
	}
	var size byteCounter
	var callers []string        // of each run in found.Runs
	sent := map[string]string{} // by caller
	for i := range told {
		if size >= pageBytes {
			found.More, found.Next = true, told[i-1].Cursor
			break
		}
		switch run, err := s.Run(ctx, told[i].Key); {
		case err == nil:
			callers = append(callers, callersIn(run, sent))
			shown := a.shown(run, data)
			if run.Omitted > 0 {
				shown.NextEntries = told[i].Cursor + entriesSeparator + "0"
			}
			found.Runs = append(found.Runs, shown)
			size.addJSON(shown.Tasks)
			for k := range shown.Entries {
				size.addJSON(&shown.Entries[k])
			}
		case !errors.Is(err, history.ErrNotFound): // ignore ErrNotFound: the run has expired since it was listed
			return found, err
		}
	}
	for i, caller := range callers {
		found.Runs[i].StartedBy, found.Runs[i].Inner = sent[caller]
	}
	return found, nil
}

// callersIn returns the caller of a run, and adds the run's own calls of flows to sent.
func callersIn(run *history.Run, sent map[string]string) (caller string) {
	for _, e := range run.Entries {
		caller = cmp.Or(caller, e.Caller)
		for _, s := range e.Steps {
			if s.Caller != "" {
				sent[s.Caller] = s.Sent
			}
		}
	}
	return caller
}

// entriesSeparator joins the two parts of a cursor that points inside a run: the run's cursor, and how many entries to skip.
const entriesSeparator = "~"

// readEntries returns one run with a page of its entries.
func (a archive) readEntries(ctx context.Context, s history.Store, of *history.Summary, position string, data bool) (adminapi.Recorded, error) {
	skip, err := strconv.Atoi(position)
	if err != nil || skip < 0 {
		return adminapi.Recorded{}, &adminapi.Error{Status: http.StatusBadRequest, Text: "after is damaged: pass nextEntries as it was given"}
	}
	run, err := s.RunPage(ctx, of.Key, skip)
	if err != nil {
		return adminapi.Recorded{}, err
	}
	shown := a.shown(run, data)
	if run.Omitted > skip && len(run.Entries) > 0 {
		shown.NextEntries = of.Cursor + entriesSeparator + strconv.Itoa(skip+len(run.Entries))
	}
	return adminapi.Recorded{Runs: []adminapi.RecordedRun{shown}}, nil
}

type byteCounter int

func (n *byteCounter) addJSON(v any) { _ = json.NewEncoder(n).Encode(v) } // cannot fail, as v was decoded from JSON

func (n *byteCounter) Write(p []byte) (int, error) {
	*n += byteCounter(len(p))
	return len(p), nil
}

// runsToShow lists the runs with the chosen ID, up to maxShown in all and maxShownPerFlow per flow. It also reports whether any were left
// out.
func runsToShow(ctx context.Context, s history.Store, c adminapi.Choice) (told []history.Summary, more bool, _ error) {
	c.Limit, c.After = adminapi.MaxListed, ""
	ofFlow, hasDead := make(map[[2]string]int), make(map[[2]string]bool)
	for range history.MaxLimit / c.Limit {
		listed, err := s.List(ctx, c.HistoryQuery(adminapi.RunFilter{}))
		for _, r := range listed {
			if c.After = r.Cursor; c.Run != "" && c.Run != r.Run {
				continue
			}
			of := [2]string{r.Namespace, r.Flow}
			// Show a flow's latest dead run in any case: later rounds of a loop must not push the failed round off the list.
			latestDead := r.Status == history.Dead && !hasDead[of]
			hasDead[of] = hasDead[of] || latestDead
			if ofFlow[of]++; ofFlow[of] > maxShownPerFlow && !latestDead || len(told) == maxShown {
				more = true
			} else {
				told = append(told, r)
			}
		}
		if err != nil || len(listed) < c.Limit {
			return told, more, err
		}
	}
	return told, more, nil
}

// shown converts a run for the API, and removes the fields that the caller must not see.
func (a archive) shown(run *history.Run, data bool) adminapi.RecordedRun {
	out := adminapi.RecordedRun{Run: *run}
	out.Definitions, out.Tasks = nil, a.tasksOf(run.Kind, run.Definitions[run.Definition])
	hide := func(input, output **history.Data, failure *history.Error) {
		if out.HasData = out.HasData || *input != nil || *output != nil; data {
			return
		}
		if *input, *output = nil, nil; failure != nil {
			failure.Detail = ""
		}
	}
	for i := range out.Entries {
		e := &out.Entries[i]
		e.Caller, e.Files = "", nil
		hide(&e.Input, &e.Output, e.Error)
		for k := range e.Steps {
			e.Steps[k].Caller, e.Steps[k].Target = "", shownTarget(e.Steps[k].Target)
			hide(&e.Steps[k].Input, &e.Steps[k].Output, e.Steps[k].Error)
		}
	}
	if data && out.HasData && run.Kind == timeline.WorkflowKind {
		out.Env, out.Secrets = workflow.StandIns(run.Definitions[run.Definition])
		out.SeesBytes = workflow.SeesBytes(run.Definitions[run.Definition])
	}
	return out
}

// shownTarget masks the path of a URL from run history, because older releases (storage format 5) did not mask it before storing it.
func shownTarget(target string) string {
	if u, err := url.Parse(target); err == nil && u.Host != "" && u.User == nil && u.RawQuery == "" {
		return workflow.ShownURL(u)
	}
	return target
}

// tasksOf lists the tasks in the definition of a workflow or Sequence. On failure it returns nil, and the run is shown without tasks.
func (a archive) tasksOf(kind, definition string) (tasks []adminapi.Task) {
	var list struct{ Steps []string }
	switch {
	case kind == timeline.WorkflowKind:
		outline, _ := a.Dispatcher.Outline(&flow.Workflow{Definition: definition})
		for _, task := range outline {
			tasks = append(tasks, adminapi.Task(task))
		}
	case kind == "Sequence" && json.Unmarshal([]byte(definition), &list) == nil:
		for i, name := range list.Steps {
			if slices.Contains(list.Steps[:i], name) {
				return nil // give up: recorded calls are matched to steps by name, and this name is ambiguous
			}
			tasks = append(tasks, adminapi.Task{Path: name, Name: name, List: "steps", Kind: "step"})
		}
	}
	return tasks
}

// why returns everything that this process can find out about an event ID.
func (a archive) why(ctx context.Context, c adminapi.Choice, data bool) (adminapi.Seen, error) {
	seen := historian(a).Events(c.OfID())
	recorded, err := a.Recorded(ctx, c, data)
	timeline.WithRecorded(&seen, &recorded)
	timeline.NestInner(&seen, false)
	return seen, err
}
