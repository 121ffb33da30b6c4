package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// The routes of a process's event history and activity.
const (
	EventsPath   = "/api/v1/events"   // returns one Seen
	ActivityPath = "/api/v1/activity" // returns one Activity per line
	HopsPath     = "/debug/hops"      // streams hops live, one Hop per line
)

// Hop is one attempt to deliver an event to its next destination.
type Hop struct {
	// Start is when the attempt began; Took how long it lasted.
	Start  time.Time     `json:"start"`
	Took   time.Duration `json:"tookNs"`
	ID     string        `json:"id"`
	Source string        `json:"source"`
	Type   string        `json:"type"`
	// RunID and RunSource are the event's original id and source. They are set only if a step has changed them.
	RunID     string `json:"runId,omitempty"`
	RunSource string `json:"runSource,omitempty"`
	// WorkflowID is the run's $workflow.id, if the step is a workflow.
	WorkflowID string `json:"workflowId,omitempty"`
	// Inner is set if a workflow has called this flow for its answer. Scope is then the run's history.Key.Scope, which tells it from the
	// runs of other rounds. An older dispatcher leaves Scope empty.
	Inner bool   `json:"inner,omitempty"`
	Scope string `json:"scope,omitempty"`
	// Trace is the ID of the trace that the event travels with, "" if there is none.
	Trace string `json:"trace,omitempty"`
	// Bytes is the size of the data. Reference is set if the data was passed by reference rather than inline.
	Bytes     int64 `json:"bytes"`
	Reference bool  `json:"reference,omitempty"`
	// Leg says where this attempt sent the event, for example to a step or to a dead letter sink. Travel says where the event came from,
	// for example from the log or straight from the previous step.
	Leg          string `json:"leg"`
	Travel       string `json:"travel"`
	Namespace    string `json:"namespace"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Dest         string `json:"dest"`
	// Step is the display name of the subscription's step.
	Step    string `json:"step,omitempty"`
	Attempt int    `json:"attempt"`
	Status  int    `json:"status"`
	Error   string `json:"error,omitempty"`
	// Answer is the beginning of a failing step's response.
	Answer string `json:"answer,omitempty"`
	// ColdStart is the part of Took spent waiting for a pod to start.
	ColdStart time.Duration `json:"coldStartNs,omitempty"`
	// Queued is the part of Took that the call spent waiting for a concurrency slot.
	Queued time.Duration `json:"queuedNs,omitempty"`
	// Slow is set if the call took several times longer than usual.
	Slow bool `json:"slow,omitempty"`
	// Pause is the delay between this failed attempt and the next one, or 0 if there is none.
	Pause time.Duration `json:"pauseNs,omitempty"`
	// Answered is set if the step replied with an event. AnswerID and AnswerSource identify the reply if they differ from ID and
	// Source.
	Answered     bool   `json:"answered,omitempty"`
	AnswerID     string `json:"answerId,omitempty"`
	AnswerSource string `json:"answerSource,omitempty"`
	// Task is the path of the workflow task that made the call, failed or is waiting. Began lists the tasks that have started since the
	// run's previous Hop. It is truncated if it is very long.
	Task  string  `json:"task,omitempty"`
	Began []Begun `json:"began,omitempty"`
	// Round and Sent are as in history.Step. Promised is set if the round's call is answered later.
	Round    string `json:"round,omitempty"`
	Sent     string `json:"sent,omitempty"`
	Promised bool   `json:"-"`
	// Abandoned is set if the workflow cancelled the call because it no longer needs the answer.
	Abandoned bool `json:"abandoned,omitempty"`
	// Final is set if the attempt failed and will not be retried.
	Final bool `json:"final,omitempty"`
	// Onward is set if the step's answer is forwarded to the subscription's reply destination.
	Onward bool `json:"onward,omitempty"`
	// For lists the Trigger subscriptions that a Broker stored the event for, as comma-separated "namespace/name". A trailing
	// "..." means that the list is truncated.
	For string `json:"for,omitempty"`
	// Late is set on hops that belong to an asynchronous call: the step's 202 response, and the start and end of the wait for its real
	// answer.
	Late bool `json:"late,omitempty"`
	// Due is when a stored event should be delivered. Nil means immediately.
	Due *time.Time `json:"due,omitempty"`
	// Ending is set if the Hop records more than an ordinary attempt, for example that the event was Dropped or Redriven.
	Ending string `json:"ending,omitempty"`
	// Why is a readable reason for the failure. It is empty if the attempt succeeded.
	Why string `json:"why,omitempty"`
	// Pod is the pod that ran the step. Spilled says why direct step-to-step delivery stopped just before this attempt, if it did.
	Pod     string `json:"pod,omitempty"`
	Spilled string `json:"spilled,omitempty"`
	// Missed counts the hops dropped from the live stream before this one, because the reader could not keep up.
	Missed int64 `json:"missed,omitempty"`
	// Omitted is how many calls before this hop were left out to shorten the timeline. Their workflow tasks are still listed in Began.
	Omitted int `json:"omitted,omitempty"`
	// Input and Output are the call's data from history. They are set only on request.
	Input  *history.Data `json:"input,omitempty"`
	Output *history.Data `json:"output,omitempty"`

	// UnderWay is set if the attempt is still in flight; Took is then its duration so far. The next three fields apply only in that case.
	// Called is when Timeout began to run, or nil while the call waits for a concurrency slot. Steps is how many steps the called pod may
	// run before it responds, or 0 for a plain call.
	UnderWay bool          `json:"underWay,omitempty"`
	Called   *time.Time    `json:"called,omitempty"`
	Timeout  time.Duration `json:"timeoutNs,omitempty"`
	Steps    int           `json:"steps,omitempty"`
}

// Values of Hop.Leg (ToStep to FromOutside) and of Hop.Travel (the rest).
const (
	ToStep         = "step"
	ToReply        = "reply"
	ToDeadLetter   = "dead-letter"
	ToSpill        = "spill"
	FromOutside    = "ingress"
	Stored         = "stored"
	ShortCircuited = "short-circuited"
	InPod          = "colocated"
)

// Values of a hop's Ending.
const (
	Unwanted = "unwanted" // no Trigger of the Broker matched the event
	Repeat   = "repeat"   // a duplicate of an accepted event; it started no run
	Dropped  = "dropped"  // deleted without having been delivered
	Redriven = "redriven" // the dead letter, or a delivered event, was sent to its step once more
	// LeftOut means that the event skipped a step, because the step was removed from the flow. Hop.Subscription does not name that step. It
	// names the subscription for which the event was stored.
	LeftOut  = "left-out"
	WayEnded = "way-ended" // the flow was changed, and has neither a further step nor a reply to send the answer to

	// Endings of a workflow run.
	Completed = "completed"
	Faulted   = "faulted" // the run raised an error, which is in Hop.Answer
	Sleeps    = "sleeps"  // the run sleeps in Hop.Task until Hop.Due

	// These values of Hop.Ending occur only in runs read from the history database. Such runs also use Dead and Cancelled.
	Began    = "began"
	Waits    = "waits"    // the run is waiting; the following hop ends the wait
	Answered = "answered" // a late answer arrived
	Heard    = "heard"    // an event that the run was listening for arrived
)

// RemovedStep is shown in place of the name of a step that is no longer part of its flow.
const RemovedStep = "a removed step"

// Failed reports whether the attempt did not succeed.
func (h *Hop) Failed() bool {
	return !h.UnderWay && (h.Error != "" || h.Status < 200 || h.Status > 299)
}

// EndsRun reports whether h records that a workflow run failed. If a failed call was the cause, that call has its own Hop.
func (h *Hop) EndsRun() bool { return h.Leg == ToStep && h.Final && h.Task+h.WorkflowID != "" }

// IsCall reports whether the hop is an attempt to call a step, a sink or a workflow's inner flow.
func (h *Hop) IsCall() bool {
	return h.Ending == "" && !h.EndsRun() && (strings.Contains(h.Dest, "://") || h.Leg == ToStep && h.Task != "")
}

// Seen lists the recent events that a process keeps in memory, the most recently seen first.
type Seen struct {
	// Since is the time from which all delivery attempts (hops) are still in memory. Older hops may have been evicted.
	Since time.Time `json:"since"`
	// Bytes is the memory that recorded delivery attempts use. MaxBytes is its limit; 0 turns recording off. Of the events that had no
	// trouble, only a sample is kept for longer. Sample is that fraction, from 0 to 1.
	Bytes    int64   `json:"bytes"`
	MaxBytes int64   `json:"maxBytes"`
	Sample   float64 `json:"sample"`
	Events   []Event `json:"events"`
	// Searched is set if the search for the id also covered the events in storage. Stored lists the events found only there.
	Searched bool  `json:"searched,omitempty"`
	Stored   []Now `json:"stored,omitempty"`
	// InnerRuns sums up the unfinished inner runs that are folded, or were found only in storage.
	InnerRuns []Now `json:"innerRuns,omitempty"`
	// Older is the EventChoice.Before value for the next page, or nil on the last page.
	Older *time.Time `json:"older,omitempty"`
	// These fields are set only if the history database was queried. See Recorded for their meaning.
	Reach *Reach `json:"reach,omitempty"`
	More  bool   `json:"more,omitempty"`
	Next  string `json:"next,omitempty"`
}

// Event is the timeline of one event and of the replies that followed from it. Hops are ordered by start time. Cut is set if some
// hops were left out.
type Event struct {
	Hops []Hop `json:"hops"`
	Cut  bool  `json:"cut,omitempty"`
	// UnderWay lists the attempts still in flight. See Hop.UnderWay.
	UnderWay []Hop `json:"underWay,omitempty"`
	// Now lists the event's current positions. There are several if it was sent to several steps.
	Now []Now `json:"now,omitempty"`
	// Run is set if the hops are from history.
	Run *ToldRun `json:"run,omitempty"`
	// Folded is set for a run of which many rounds went well. Inner is set if another run has started this run.
	Folded *Folded `json:"folded,omitempty"`
	Inner  *Inner  `json:"inner,omitempty"`
}

// Folded is a run's timeline without the rounds in which no call failed. Text stands for those rounds.
type Folded struct {
	Hops []Hop  `json:"hops"`
	Text string `json:"text"`
}

// Inner says, as far as known, which run (its history.Key.Run) has started an inner run, in which round and with which event.
type Inner struct {
	Of    string `json:"of"`
	Round string `json:"round,omitempty"`
	Sent  string `json:"sent,omitempty"`
	// Folded is set if the inner run is folded away with its round.
	Folded bool `json:"folded,omitempty"`
}

// ToldRun holds the details that history records about a run, other than its hops.
type ToldRun struct {
	history.Summary
	// Round is the loop iteration in which the run has failed. Item is the start of its item, which counts as data.
	Round string `json:"round,omitempty"`
	Item  string `json:"item,omitempty"`
	// Tasks lists the tasks of the run's last workflow definition. HasData is set if history stores the run's data.
	Tasks   []Task        `json:"tasks,omitempty"`
	HasData bool          `json:"hasData,omitempty"`
	Input   *history.Data `json:"input,omitempty"`
	Output  *history.Data `json:"output,omitempty"`
}

// Activity counts a subscription's calls in one process over the last minute. Seconds is the actual window, which is shorter for
// a new subscription.
type Activity struct {
	Channel      string  `json:"channel"`
	Subscription string  `json:"subscription"`
	Seconds      float64 `json:"seconds"`
	// Calls counts all calls to the step, and the other fields count subsets. InPod calls ran in a pod shared with other steps. Direct
	// calls got their event straight from the previous step, not from the log.
	Calls  int64 `json:"calls"`
	Failed int64 `json:"failed"`
	InPod  int64 `json:"inPod"`
	Direct int64 `json:"direct"`
	// Recent counts calls in twelve 5-second buckets, oldest first. The current, incomplete bucket is excluded.
	Recent [12]int64 `json:"recent"`
	// Took is the total duration of all calls. Pod is the last pod that ran this step together with others.
	Took time.Duration `json:"tookNs"`
	Pod  string        `json:"pod,omitempty"`
	// Problem is why the last call failed, if it did.
	Problem string `json:"problem,omitempty"`
}

// Historian keeps a history of events.
type Historian interface {
	// Events returns up to c.Limit matching events. ID, Source and Type may match any hop of an event.
	Events(c Choice) Seen
	// Activity returns the activity of the chosen subscriptions.
	Activity(c Choice) []Activity
}

// HistoryHandler serves EventsPath and ActivityPath. A nil guard admits every caller.
func HistoryHandler(of Historian, guard Guard) http.Handler {
	h := &handler{guard: guard}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+EventsPath, h.read(func(w http.ResponseWriter, _ *http.Request, c Choice) error {
		if c.Limit > MaxListed {
			return bad("limit is %d: want %d at most", c.Limit, MaxListed)
		}
		seen := of.Events(c)
		seen.Older = c.older(seen.Events)
		lines(w, []Seen{seen})
		return nil
	}, eventParameters...))
	mux.HandleFunc("GET "+ActivityPath, h.read(func(w http.ResponseWriter, _ *http.Request, c Choice) error {
		lines(w, of.Activity(c))
		return nil
	}))
	return mux
}

// Events returns the process's history of the chosen events.
func (c *Client) Events(ctx context.Context, choice Choice) (Seen, error) {
	all, err := list[Seen](ctx, c, http.MethodGet, EventsPath, choice.Query())
	if err != nil || len(all) == 0 {
		return Seen{}, err
	}
	return all[0], nil
}

// Activity returns the process's activity for the chosen subscriptions.
func (c *Client) Activity(ctx context.Context, choice Choice) ([]Activity, error) {
	return list[Activity](ctx, c, http.MethodGet, ActivityPath, choice.Query())
}

// Hops passes live hops to the callback until ctx ends or the process exits. An empty namespace means all namespaces.
func (c *Client) Hops(ctx context.Context, namespace string, report func(*Hop)) error {
	q := make(url.Values)
	if namespace != "" {
		q.Set("namespace", namespace)
	}
	err := c.each(ctx, http.MethodGet, HopsPath, q, func(d *json.Decoder) error {
		var h Hop
		err := d.Decode(&h)
		if err == nil {
			report(&h)
		}
		return err
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
