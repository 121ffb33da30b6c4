package adminapi

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// The routes that serve run history. Any dispatcher can be asked: they all return the same results.
const (
	ReachPath     = "/api/v1/history"        // returns one Reach
	SummariesPath = "/api/v1/history/runs"   // returns one history.Summary per line
	CountsPath    = "/api/v1/history/counts" // returns one history.Count per line
	RecordedPath  = "/api/v1/history/run"    // returns one Recorded
	ForgetPath    = "/api/v1/history/forget" // returns one Forgotten
	// ForgottenPath notifies a process that a peer has erased a run, so that it hides the run's calls still in its memory.
	ForgottenPath = "/api/v1/history/forgotten"
	// WhyPath reports what happened to an event id, as one Seen. It combines run history, stored events and recent calls.
	WhyPath = "/api/v1/history/why"
)

// Reach reports whether history is available and how complete it is.
type Reach struct {
	history.Extent
	// Off is the reason why history is disabled. Away is the reason why its database is unavailable.
	Off  string `json:"off,omitempty"`
	Away string `json:"away,omitempty"`
}

// Recorded lists the runs with one id, latest first. If history is disabled or unavailable, Runs is empty and Reach gives the reason.
type Recorded struct {
	Runs []RecordedRun `json:"runs"`
	// More is set if further runs with this id were left out.
	More bool `json:"more,omitempty"`
	// Next is the Choice.After value that fetches the runs that did not fit on this page.
	Next  string `json:"next,omitempty"`
	Reach Reach  `json:"reach"`
}

// RecordedRun is a run from history. It omits the definition texts, which may contain credentials.
type RecordedRun struct {
	history.Run
	// NextEntries is set if the run has more entries than fit in this response. Pass it as Choice.After to fetch a page of them. The first
	// response for a long run leaves out the middle. Paging then restarts at the first entry, so discard the entries of that response.
	NextEntries string `json:"nextEntries,omitempty"`
	// StartedBy is the history.Step.Sent of the call that started this run, if the response has that call.
	StartedBy string `json:"startedBy,omitempty"`
	// Inner is set if another run of the response has called this run.
	Inner bool `json:"inner,omitempty"`
	// Whole keeps the timeline from being shortened. A client sets it after reading all pages of entries.
	Whole bool `json:"-"`
	// Tasks lists the tasks of the last definition that a workflow run followed.
	Tasks []Task `json:"tasks,omitempty"`
	// HasData is set if history stores the run's data, even if the request did not ask for it.
	HasData bool `json:"hasData,omitempty"`
	// Env and Secrets are for turning the run into a test, and are set only if data was requested. Env is the run's $env. Secrets has a
	// dummy value for each secret that the workflow reads.
	Env     map[string]string            `json:"env,omitempty"`
	Secrets map[string]map[string]string `json:"secrets,omitempty"`
	// SeesBytes is set if the workflow may depend on the exact bytes of a JSON response, not just on its value.
	SeesBytes bool `json:"seesBytes,omitempty"`
}

// Forgotten says what was erased.
type Forgotten struct {
	Runs []history.Summary `json:"runs"`
	// Answers counts the erased results that had been stored for callers to fetch.
	Answers int `json:"answers"`
	// Files counts the workflow files deleted from the payload store.
	Files int `json:"files,omitempty"`
	// Remains describes, for the user, the traces of the runs that were not erased.
	Remains []string `json:"remains"`
}

// DamagedFile is part of a warning to users: erasing a run does not remove it from the copy of a damaged history database.
const DamagedFile = "the damaged database that was set aside: delete history.db.damaged"

// MayForget checks whether the given runs, which share an id, may be erased from history. The error tells the user why not.
func MayForget(id string, runs []history.Summary, damaged bool) error {
	refuse := func(status int, format string, v ...any) error {
		return &Error{Status: status, Text: fmt.Sprintf(format, v...)}
	}
	if len(runs) == 0 && damaged {
		return refuse(http.StatusNotFound, "history has no run %.80q, but it may be in %s", id, DamagedFile)
	}
	if len(runs) == 0 {
		return refuse(http.StatusNotFound, "history has no run %.80q", id)
	}
	for i := range runs {
		switch r, first := &runs[i], &runs[0]; {
		case r.Namespace != first.Namespace:
			return refuse(http.StatusConflict, "runs in %s and in %s have this id, and none was erased: say which namespace", first.Namespace, r.Namespace)
		case r.Source != first.Source:
			return refuse(http.StatusConflict, "runs from %.80q and from %.80q have this id, and none was erased: say which source", first.Source, r.Source)
		case r.Status == history.Unfinished:
			return refuse(http.StatusConflict, "%.80q is unfinished in %s, and nothing was erased: wait for its end, or cancel it first", id, r.Flow)
		}
	}
	return nil
}

// OfID returns a choice with only the namespace, id and source of c, so that it matches in any flow.
func (c Choice) OfID() Choice { return Choice{Namespace: c.Namespace, ID: c.ID, Source: c.Source} }

// Archive gives access to the history of runs. An *Error that it returns sets the response status.
type Archive interface {
	Reach(ctx context.Context, c Choice) (Reach, error)
	// Summaries lists the chosen runs, the latest start first.
	Summaries(ctx context.Context, c Choice, f RunFilter) ([]history.Summary, error)
	Counts(ctx context.Context, c Choice, f RunFilter, by history.Grouping) ([]history.Count, error)
	// Recorded returns the runs with the chosen ID, optionally including their data.
	Recorded(ctx context.Context, c Choice, data bool) (Recorded, error)
	// Forget erases the runs with the chosen ID. It fails if they have different sources, or if any is still running.
	Forget(ctx context.Context, c Choice) (Forgotten, error)
	// Forgotten tells this process that another one has erased the runs with c's Namespace, Source and ID. It then hides their calls that
	// are still in its memory.
	Forgotten(ctx context.Context, c Choice) error
}

// ArchiveHandler serves ReachPath and the routes beneath it. A nil guard admits every caller.
func ArchiveHandler(a Archive, why func(ctx context.Context, c Choice, data bool) (Seen, error), guard Guard) http.Handler {
	h := &handler{guard: guard}
	mux := http.NewServeMux()
	mux.Handle("GET "+ReachPath, h.read(ofHistory(func(r *http.Request, c Choice) ([]Reach, error) {
		return alone(a.Reach(r.Context(), c))
	})))
	mux.Handle("GET "+SummariesPath, h.read(ofHistory(func(r *http.Request, c Choice) ([]history.Summary, error) {
		f, err := ParseRunFilter(r.URL.Query())
		if _, tooMany := pageOf(r, &c); err != nil || tooMany != nil {
			return nil, cmp.Or(err, tooMany)
		}
		return a.Summaries(r.Context(), c, f)
	}), append(filterParameters(), after)...))
	mux.Handle("GET "+CountsPath, h.read(ofHistory(func(r *http.Request, c Choice) ([]history.Count, error) {
		f, err := ParseRunFilter(r.URL.Query())
		if err != nil {
			return nil, err
		}
		by, err := parseGrouping(r.URL.Query(), &f)
		if err != nil {
			return nil, err
		}
		return a.Counts(r.Context(), c, f, by)
	}), append(filterParameters(), "every", "by")...))
	mux.Handle("GET "+RecordedPath, h.read(ofID(a.Recorded), "data", runParameter, after))
	mux.Handle("GET "+WhyPath, h.read(ofID(why), "data", runParameter, after))
	mux.Handle("POST "+ForgetPath, h.act(ofID(func(ctx context.Context, c Choice, _ bool) (Forgotten, error) { return a.Forget(ctx, c) })))
	mux.Handle("POST "+ForgottenPath, h.act(ofID(func(ctx context.Context, c Choice, _ bool) (struct{}, error) {
		return struct{}{}, a.Forgotten(ctx, c)
	})))
	return mux
}

// ofHistory rejects the filters that history does not support, because ignoring them would select too much.
func ofHistory[T any](ask func(*http.Request, Choice) ([]T, error)) route {
	return func(w http.ResponseWriter, r *http.Request, c Choice) error {
		if c.Subscription+c.Reason+c.Type != "" || c.OlderThan != 0 {
			return bad("history does not choose by subscription, reason, type or older-than: use flow, id, source, status, label, since or until")
		}
		all, err := ask(r, c)
		if err == nil {
			lines(w, all)
		}
		return err
	}
}

func ofID[T any](ask func(ctx context.Context, c Choice, data bool) (T, error)) route {
	return ofHistory(func(r *http.Request, c Choice) ([]T, error) {
		data, err := wantsData(r)
		if err != nil || c.ID == "" {
			return nil, cmp.Or(err, bad("say which run by id, and perhaps by source, flow and namespace"))
		}
		return alone(ask(r.Context(), c, data))
	})
}

func alone[T any](one T, err error) ([]T, error) { return []T{one}, err }

// single sends a request whose response is one line of JSON, and decodes that line.
func single[T any](ctx context.Context, c *Client, method, path string, q url.Values) (one T, _ error) {
	all, err := list[T](ctx, c, method, path, q)
	if len(all) == 0 {
		return one, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	return all[0], err
}

// Reach implements Archive.
func (c *Client) Reach(ctx context.Context, choice Choice) (Reach, error) {
	return single[Reach](ctx, c, http.MethodGet, ReachPath, choice.Query())
}

// Summaries implements Archive.
func (c *Client) Summaries(ctx context.Context, choice Choice, f RunFilter) ([]history.Summary, error) {
	return list[history.Summary](ctx, c, http.MethodGet, SummariesPath, f.addTo(choice.Query()))
}

// Counts implements Archive.
func (c *Client) Counts(ctx context.Context, choice Choice, f RunFilter, by history.Grouping) ([]history.Count, error) {
	q := f.addTo(choice.Query())
	if by.Every != 0 {
		q.Set("every", by.Every.String())
	}
	if by.Version {
		q.Set("by", "version")
	}
	return list[history.Count](ctx, c, http.MethodGet, CountsPath, q)
}

// Recorded implements Archive. It reads all pages.
func (c *Client) Recorded(ctx context.Context, choice Choice, data bool) (Recorded, error) {
	q := choice.Query()
	q.Set("data", strconv.FormatBool(data))
	var runs []RecordedRun
	for {
		page, err := single[Recorded](ctx, c, http.MethodGet, RecordedPath, q)
		if runs = append(runs, page.Runs...); err != nil || page.Next == "" {
			page.Runs = runs
			return page, err
		}
		q.Set(after, page.Next)
	}
}

// Forget implements Archive.
func (c *Client) Forget(ctx context.Context, choice Choice) (Forgotten, error) {
	return single[Forgotten](ctx, c, http.MethodPost, ForgetPath, choice.Query())
}

// Forgotten implements Archive.
func (c *Client) Forgotten(ctx context.Context, choice Choice) error {
	_, err := single[struct{}](ctx, c, http.MethodPost, ForgottenPath, choice.Query())
	return err
}
