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

// The routes of runs. RunsPath answers with one Run a line, CancelPath with one, and CancelledPath with nothing.
const (
	RunsPath   = "/api/v1/runs"
	CancelPath = "/api/v1/runs/cancel"
	// CancelledPath tells a process of a run that another one has cancelled, which it would soon learn by itself.
	CancelledPath = "/api/v1/runs/cancelled"
)

// Run is a place at which an unfinished run is stored. A run that is in several branches has several.
type Run struct {
	// ID and Source are the sender's. Entry tells the run from others that have them, too.
	ID     string `json:"id"`
	Source string `json:"source"`
	Entry  string `json:"entry"`
	// Flow, Channel and Subscription are as in Step, and Step is its Name.
	Flow         string `json:"flow,omitempty"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Step         string `json:"step"`
	// Tasks are the paths at which a workflow's run stands, or has failed.
	Tasks []string `json:"tasks,omitempty"`
	// Reason is why it is there: one of RunReasons. Because is the last failure, in words.
	Reason  string `json:"reason"`
	Because string `json:"because,omitempty"`
	// NewerVersion says that it waits for a process with a newer version of its flow than the process asked.
	NewerVersion bool `json:"newerVersion,omitempty"`
	// Since is when that began, and Until when it ends by itself; nil: it does not, or that is not known.
	Since time.Time  `json:"since"`
	Until *time.Time `json:"until,omitempty"`
	// Join and Wait are the Name of a Join and the ID of a Wait. Missing are the parts that have not come.
	Join    string   `json:"join,omitempty"`
	Wait    string   `json:"wait,omitempty"`
	Missing []string `json:"missing,omitempty"`
	// Limit is the name of the limit that it waits for, or a Service's limit-by, or else its address. Key is its key there.
	Limit string `json:"limit,omitempty"`
	Key   string `json:"key,omitempty"`
	// Event is the event that is stored; nil for a cancelled run.
	Event *StoredEvent `json:"event,omitempty"`
	// Cursor is the position in the list: Choice.After lists the runs behind it.
	Cursor string `json:"cursor,omitempty"`
}

// StoredEvent is the event of a Run. Its fields are those of a DeadLetter, and all but the first three are set on request.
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

// StoredRunType is the Type of a stored event whose data is a workflow's run, as in package flow.
const StoredRunType = "dev.sidestep.run"

// Values of Run.Reason, beside Cancelled.
const (
	ForTurn      = "turn" // its step does not have it yet
	ForStep      = "step" // its step has it now
	ForRetry     = "retry"
	ForDelay     = "delay"
	ForResume    = "pause"
	ForAnswer    = "answer"
	ForParts     = "join"
	ForLimit     = "limit"
	ForFlow      = "removed" // its flow or step is removed, and its events are held
	AsDeadLetter = "dead-letter"
)

// RunReasons returns the values of Run.Reason. Cancelled runs are listed only by that reason, or by their id.
func RunReasons() []string {
	return []string{ForTurn, ForStep, ForLimit, ForRetry, ForDelay, ForResume, ForAnswer, ForParts, ForFlow, AsDeadLetter, Cancelled}
}

// WithAttempts moves the runs whose calls are under way to the steps that have them. Their records stay where their
// chains began.
func WithAttempts(runs []Run, attempts []Attempt) {
	byRecord := make(map[[2]string]*Attempt, len(attempts))
	tasks := make(map[[2]string][]string)
	for i := range attempts {
		a := &attempts[i]
		record := [2]string{a.Entry, a.StoredFor}
		if byRecord[record] = a; a.Task != "" && !slices.Contains(tasks[record], a.Task) {
			tasks[record] = append(tasks[record], a.Task)
		}
	}
	for i := range runs {
		r := &runs[i]
		if a := byRecord[[2]string{r.Entry, r.Subscription}]; a != nil && r.Reason != AsDeadLetter && r.Reason != Cancelled {
			r.Channel, r.Subscription, r.Step, r.Reason, r.Since, r.Until = a.Channel, a.Subscription, a.Step, ForStep, a.Since, a.Until
			if r.Limit != "" {
				r.Limit, r.Key, r.Because = "", "", ""
			}
			r.Tasks = slices.Sorted(slices.Values(tasks[[2]string{a.Entry, a.StoredFor}]))
		}
	}
}

// OfRuns returns the choice of the runs that have the name of the chosen events.
func (c Choice) OfRuns() Choice {
	return Choice{Namespace: c.Namespace, Flow: c.Flow, Channel: c.Channel, ID: c.ID, Source: c.Source, Limit: DefaultLimit}
}

// RunKeeper finds, cancels and migrates runs. An *Error that it returns sets the answer's status.
type RunKeeper interface {
	Migrator
	// Runs lists the chosen runs, step by step, with the attributes and data of their events if that is wanted.
	Runs(ctx context.Context, c Choice, data bool) ([]Run, error)
	// Cancel cancels the one run that is chosen. With wait it returns when all processes know; else the caller tells them.
	Cancel(ctx context.Context, c Choice, wait bool) (Run, error)
	// Cancelled has the process know of the cancellation with the Namespace and Entry of c.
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

// IsMissing reports whether a dispatcher has answered 404. For a list that means that it is of a release without the route.
func IsMissing(err error) bool {
	var refused *Error
	return errors.As(err, &refused) && refused.Status == http.StatusNotFound
}

// LeavesStepOut reports whether the run waits to go on without its step, which an edit has removed.
func (r *Run) LeavesStepOut() bool {
	return r.Step == RemovedStep && (r.Reason == ForTurn || r.Reason == ForRetry || r.Reason == ForResume)
}
