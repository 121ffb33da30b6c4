package adminapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
)

// The routes for runs. RunsPath returns one Run per line, CancelPath returns a single Run, and CancelledPath returns nothing.
const (
	RunsPath   = "/api/v1/runs"
	CancelPath = "/api/v1/runs/cancel"
	// CancelledPath tells a process right away that another process has cancelled a run, which it would otherwise learn only later.
	CancelledPath = "/api/v1/runs/cancelled"
)

// Run describes where an unfinished run is stored. A run with several active branches appears once per branch.
type Run struct {
	// ID and Source come from the sender's event. Entry distinguishes runs that share both.
	ID     string `json:"id"`
	Source string `json:"source"`
	Entry  string `json:"entry"`
	// Flow, Channel and Subscription identify the step. Step is its display name.
	Flow         string `json:"flow,omitempty"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Step         string `json:"step"`
	// Tasks lists the paths of the tasks where a workflow run currently is, or where it failed.
	Tasks []string `json:"tasks,omitempty"`
	// Reason is why the run is waiting, one of RunReasons. Because describes its last failure.
	Reason  string `json:"reason"`
	Because string `json:"because,omitempty"`
	// Answer is the beginning of the response that made the run a dead letter. Inner and Scope are as in Hop.
	Answer string `json:"answer,omitempty"`
	Inner  bool   `json:"inner,omitempty"`
	Scope  string `json:"scope,omitempty"`
	// StepRemoved is set if the run is a dead letter, and the step that failed is no longer in the flow.
	StepRemoved bool `json:"stepRemoved,omitempty"`
	// NewerVersion is set if the run needs a newer version of its flow than the queried process has.
	NewerVersion bool `json:"newerVersion,omitempty"`
	// Since is when the wait began. Until is when it ends by itself, or nil if it has no known end.
	Since time.Time  `json:"since"`
	Until *time.Time `json:"until,omitempty"`
	// These fields are set if the run waits in a join: the join's name, the Wait.ID, and the branches or event types still missing.
	Join    string   `json:"join,omitempty"`
	Wait    string   `json:"wait,omitempty"`
	Missing []string `json:"missing,omitempty"`
	// Limit names the rate or concurrency limit that the run waits for. For a Service, that is the value of its limit-by annotation, or
	// else its address. If the limit applies per key, such as per customer, Key is this run's key.
	Limit string `json:"limit,omitempty"`
	Key   string `json:"key,omitempty"`
	// Event is the event that is stored; nil for a cancelled run.
	Event *StoredEvent `json:"event,omitempty"`
	// Cursor is the position in the list. Pass it as Choice.After to get the following runs.
	Cursor string `json:"cursor,omitempty"`
}

// StoredEvent is the event of a Run; see DeadLetter for the fields. The fields after Type are set only if data was requested.
type StoredEvent struct {
	ID          string            `json:"id"`
	Source      string            `json:"source"`
	Type        string            `json:"type"`
	Attributes  map[string]string `json:"attributes,omitempty"`
	ContentType string            `json:"contentType,omitempty"`
	Bytes       int64             `json:"bytes,omitempty"`
	Data        []byte            `json:"data,omitempty"`
	DataError   string            `json:"dataError,omitempty"`
}

// StoredRunType is the Type of a stored event whose data is the saved state of a workflow run. It equals flow.StoredRunType.
const StoredRunType = "dev.sidestep.run"

// Values of Run.Reason, which says why a run is waiting. Cancelled is a valid value too.
const (
	ForTurn      = "turn" // queued, and not yet sent to its step
	ForStep      = "step" // the step is processing the event
	ForRetry     = "retry"
	ForDelay     = "delay"
	ForResume    = "pause"
	ForAnswer    = "answer"
	ForParts     = "join"
	ForLimit     = "limit"
	ForFlow      = "removed" // the flow or step was removed; the events await an operator's decision
	AsDeadLetter = "dead-letter"
)

// RunReasons returns the values of Run.Reason. Lists omit cancelled runs unless the query asks for Cancelled or for a run's id.
func RunReasons() []string {
	return []string{ForTurn, ForStep, ForLimit, ForRetry, ForDelay, ForResume, ForAnswer, ForParts, ForFlow, AsDeadLetter, Cancelled}
}

// WithAttempts corrects each run's step, using the calls in flight. The step read from storage can be out of date, because an event is not
// stored again when it goes straight to the next step.
func WithAttempts(runs []Run, attempts []Attempt) {
	byRecord := make(map[[2]string][]*Attempt, len(attempts))
	for i := range attempts {
		record := [2]string{attempts[i].Entry, attempts[i].StoredFor}
		byRecord[record] = append(byRecord[record], &attempts[i])
	}
	for i := range runs {
		r := &runs[i]
		var a *Attempt
		var tasks []string
		for _, one := range byRecord[[2]string{r.Entry, r.Subscription}] {
			if one.Scope != "" && r.Scope != "" && one.Scope != r.Scope {
				continue // the call is of another round
			}
			if a = one; a.Task != "" && !slices.Contains(tasks, a.Task) {
				tasks = append(tasks, a.Task)
			}
		}
		if a != nil && r.Reason != AsDeadLetter && r.Reason != Cancelled {
			r.Channel, r.Subscription, r.Step, r.Reason, r.Since, r.Until = a.Channel, a.Subscription, a.Step, ForStep, a.Since, a.Until
			if r.Limit != "" {
				r.Limit, r.Key, r.Because = "", "", ""
			}
			if a.Because != "" {
				r.Reason, r.Because = ForTurn, a.Because
			}
			slices.Sort(tasks)
			r.Tasks = tasks
		}
	}
}

// OfRuns turns a query for events into a query for their runs. It keeps only the namespace, flow, channel, id and source.
func (c Choice) OfRuns() Choice {
	return Choice{Namespace: c.Namespace, Flow: c.Flow, Channel: c.Channel, ID: c.ID, Source: c.Source, Limit: MaxListed}
}

// RunKeeper finds, cancels and migrates runs. A method can set the HTTP status of the response by returning an *Error.
type RunKeeper interface {
	Migrator
	// Runs lists the chosen runs, grouped by step. If data is set, it includes the attributes and data of their events.
	Runs(ctx context.Context, c Choice, data bool) ([]Run, error)
	// Cancel cancels the chosen run. With wait, it blocks until every dispatcher knows of the cancellation. Without wait, the caller must
	// notify them.
	Cancel(ctx context.Context, c Choice, wait bool) (Run, error)
	// Cancelled tells this process that another one has cancelled a run. The run is identified by c.Namespace and c.Entry.
	Cancelled(ctx context.Context, c Choice) error
}

const (
	entryParameter = "entry"
	waitParameter  = "wait"
	taskParameter  = "task"
)

// RunsHandler serves RunsPath and the routes beneath it. A nil guard admits every caller.
func RunsHandler(k RunKeeper, guard Guard) http.Handler {
	h := &handler{guard: guard}
	mux := http.NewServeMux()
	mux.Handle("GET "+RunsPath, h.read(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		data, err := pageOf(r, &c)
		if err != nil {
			return err
		}
		if c.Reason != "" && !slices.Contains(RunReasons(), c.Reason) {
			return bad("reason is %.32q: want one of %s", c.Reason, strings.Join(RunReasons(), ", "))
		}
		all, err := k.Runs(r.Context(), c, data)
		if err == nil {
			lines(w, all)
		}
		return err
	}, entryParameter, taskParameter, "data", dataBytes, after))
	mux.Handle("POST "+CancelPath, h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		if c.ID+c.Entry == "" || c != (Choice{Namespace: c.Namespace, ID: c.ID, Source: c.Source, Entry: c.Entry}) {
			return bad("one run is cancelled at a time: say which by id or entry, and perhaps by source and namespace")
		}
		run, err := k.Cancel(r.Context(), c, r.URL.Query().Get(waitParameter) != "false")
		if err == nil {
			lines(w, []Run{run})
		}
		return err
	}, entryParameter, waitParameter))
	mux.Handle("POST "+CancelledPath, h.act(func(_ http.ResponseWriter, r *http.Request, c Choice) error {
		return k.Cancelled(r.Context(), c)
	}, entryParameter))
	h.serveMigrations(mux, k)
	return mux
}

// Runs implements RunKeeper.
func (c *Client) Runs(ctx context.Context, choice Choice, data bool) ([]Run, error) {
	q := choice.Query()
	if data {
		q.Set("data", "true")
	}
	return list[Run](ctx, c, http.MethodGet, RunsPath, q)
}

// Cancel implements RunKeeper.
func (c *Client) Cancel(ctx context.Context, choice Choice, wait bool) (Run, error) {
	q := choice.Query()
	if !wait {
		q.Set(waitParameter, "false")
	}
	all, err := list[Run](ctx, c, http.MethodPost, CancelPath, q)
	if len(all) == 0 {
		return Run{}, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	return all[0], err
}

// Cancelled implements RunKeeper.
func (c *Client) Cancelled(ctx context.Context, choice Choice) error {
	_, err := list[Run](ctx, c, http.MethodPost, CancelledPath, choice.Query())
	return err
}

// IsMissing reports whether a dispatcher answered 404. For a list route, this means that the dispatcher's release predates the route.
func IsMissing(err error) bool {
	var refused *Error
	return errors.As(err, &refused) && refused.Status == http.StatusNotFound
}

// LeavesStepOut reports whether the run is waiting for a step that was removed from the flow, and will therefore skip it.
func (r *Run) LeavesStepOut() bool {
	return r.Step == RemovedStep && (r.Reason == ForTurn || r.Reason == ForRetry || r.Reason == ForResume)
}
