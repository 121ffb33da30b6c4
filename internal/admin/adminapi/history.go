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
	EventsPath   = "/api/v1/events"   // one Seen
	ActivityPath = "/api/v1/activity" // one Activity a line
	HopsPath     = "/debug/hops"      // one Hop a line, as they happen
)

// Hop is one attempt to hand an event on.
type Hop struct {
	// Start is when the attempt began; Took how long it lasted.
	Start  time.Time     `json:"start"`
	Took   time.Duration `json:"tookNs"`
	ID     string        `json:"id"`
	Source string        `json:"source"`
	Type   string        `json:"type"`
	// RunID and RunSource are the id and source that the sender gave the event, if a step has given it others since.
	RunID     string `json:"runId,omitempty"`
	RunSource string `json:"runSource,omitempty"`
	// WorkflowID is the run's $workflow.id, if the step is a workflow.
	WorkflowID string `json:"workflowId,omitempty"`
	// Trace is the ID of the trace that the event travels with, "" if there is none.
	Trace string `json:"trace,omitempty"`
	// Bytes of data, handed over by Reference or by value.
	Bytes     int64 `json:"bytes"`
	Reference bool  `json:"reference,omitempty"`
	// Leg is the kind of destination, and Travel how the event had come there.
	Leg          string `json:"leg"`
	Travel       string `json:"travel"`
	Namespace    string `json:"namespace"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Dest         string `json:"dest"`
	// Step is the Name of the Subscription's step.
	Step    string `json:"step,omitempty"`
	Attempt int    `json:"attempt"`
	Status  int    `json:"status"`
	Error   string `json:"error,omitempty"`
	// Answer is the beginning of a failing step's response.
	Answer string `json:"answer,omitempty"`
	// Slow: it took several times as long as it does usually.
	Slow bool `json:"slow,omitempty"`
	// Pause is how long the event waits after a failed attempt before the next one; 0 if there
	// is none.
	Pause time.Duration `json:"pauseNs,omitempty"`
	// Answered: an event came back, which goes on. AnswerID and AnswerSource are its id and source,
	// if these have changed.
	Answered     bool   `json:"answered,omitempty"`
	AnswerID     string `json:"answerId,omitempty"`
	AnswerSource string `json:"answerSource,omitempty"`
	// Task is the Path of the workflow's task that has made the call or has failed, or at which the run is stored. Began has
	// the tasks since the run's last hop; of very many, the history has the first.
	Task  string  `json:"task,omitempty"`
	Began []Begun `json:"began,omitempty"`
	// Abandoned: the workflow has cut the call off, as it no longer needs the answer.
	Abandoned bool `json:"abandoned,omitempty"`
	// Final: the attempt has failed, and no other follows.
	Final bool `json:"final,omitempty"`
	// Onward: the step's answer goes on to where the subscription wants it.
	Onward bool `json:"onward,omitempty"`
	// For names the subscriptions ("namespace/name", with commas between them) of the Triggers that an event
	// for a Broker was stored for; "..." at the end stands for more of them.
	For string `json:"for,omitempty"`
	// Late: the step has promised a late answer, or the hop begins or ends the wait for that.
	Late bool `json:"late,omitempty"`
	// Due is when an event that was stored is to be delivered; nil: at once.
	Due *time.Time `json:"due,omitempty"`
	// Ending is how the way of the event ended here, or of the dead letter: one of the values
	// below. "": it did not, or that is plain.
	Ending string `json:"ending,omitempty"`
	// Why is why the attempt failed, in words; "" if it did not.
	Why string `json:"why,omitempty"`
	// Pod ran the step; Spilled is why the event had been given back.
	Pod     string `json:"pod,omitempty"`
	Spilled string `json:"spilled,omitempty"`
	// Missed hops before this one, which were too quick to be shown.
	Missed int64 `json:"missed,omitempty"`
	// Omitted calls came before this hop, in the middle of a long way. Began has their tasks too.
	Omitted int `json:"omitted,omitempty"`
	// Input and Output are what history has kept of a call, if that was asked for.
	Input  *history.Data `json:"input,omitempty"`
	Output *history.Data `json:"output,omitempty"`

	// UnderWay: the attempt has begun and is not over, and Took is how long it has lasted. Called is when the destination had a place
	// for the event, nil if it has none yet, and Timeout ends the attempt that long after it. Steps is how many
	// steps a pod may run in it, this one first; 0: it is called by itself.
	UnderWay bool          `json:"underWay,omitempty"`
	Called   *time.Time    `json:"called,omitempty"`
	Timeout  time.Duration `json:"timeoutNs,omitempty"`
	Steps    int           `json:"steps,omitempty"`
}

// Values of a hop's Leg and Travel.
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
	Unwanted = "unwanted"  // by any Trigger of the Broker
	Repeat   = "repeat"    // the event was accepted before, and this post has begun no run
	Dropped  = "dropped"   // deleted without having been delivered
	Redriven = "redriven"  // the dead letter, or a delivered event, was sent to its step once more
	LeftOut  = "left-out"  // the event goes on without a RemovedStep; the hop's Subscription is only where it stood
	WayEnded = "way-ended" // after an edit no step is left for the answer, and the flow has no reply

	// Of a workflow's run:
	Completed = "completed"
	Faulted   = "faulted" // by an error that it has raised, which is the hop's Answer
	Sleeps    = "sleeps"  // in the hop's Task, until Due

	// Only of a run in history, which may also end as Dead or Cancelled:
	Began    = "began"
	Waits    = "waits"    // until its next hop
	Answered = "answered" // a late answer has come
	Heard    = "heard"    // an event has come that it listened for
)

// RemovedStep stands for the name of a step that an edit has taken out of its flow.
const RemovedStep = "a removed step"

// Failed reports whether the attempt did not succeed.
func (h *Hop) Failed() bool {
	return !h.UnderWay && (h.Error != "" || h.Status < 200 || h.Status > 299)
}

// EndsRun reports whether the hop is the failure of a workflow's run. A call that has led to that is a hop of its own.
func (h *Hop) EndsRun() bool { return h.Leg == ToStep && h.Final && h.Task+h.WorkflowID != "" }

// IsCall reports whether the hop is an attempt to call a step, a sink or a workflow's inner flow.
func (h *Hop) IsCall() bool {
	return h.Ending == "" && !h.EndsRun() && (strings.Contains(h.Dest, "://") || h.Leg == ToStep && h.Task != "")
}

// Seen is a process's history of events: the way of each, the most recently seen first.
type Seen struct {
	// Since then it remembers all hops; of older ones some.
	Since time.Time `json:"since"`
	// Bytes of memory are taken for that, and at most MaxBytes; 0: nothing is remembered. Sample
	// is the share of ordinary events, from 0 to 1, that is remembered for longer.
	Bytes    int64   `json:"bytes"`
	MaxBytes int64   `json:"maxBytes"`
	Sample   float64 `json:"sample"`
	Events   []Event `json:"events"`
	// Searched: the store was asked for the chosen id. Stored is where the runs are of which no hop is remembered.
	Searched bool  `json:"searched,omitempty"`
	Stored   []Now `json:"stored,omitempty"`
	// Older, as EventChoice.Before, lists the events before these; nil: there are none.
	Older *time.Time `json:"older,omitempty"`
	// Reach, More and Next are those of Recorded, if history was asked.
	Reach *Reach `json:"reach,omitempty"`
	More  bool   `json:"more,omitempty"`
	Next  string `json:"next,omitempty"`
}

// Event is the way of one event, and of the answers that it became: hops in the order in which
// they began. Cut: there were more than are shown.
type Event struct {
	Hops []Hop `json:"hops"`
	Cut  bool  `json:"cut,omitempty"`
	// UnderWay are attempts that have begun and are not over: see Hop.UnderWay.
	UnderWay []Hop `json:"underWay,omitempty"`
	// Now is where the event is, in several places if it was sent to several steps.
	Now []Now `json:"now,omitempty"`
	// Run is set if the hops are from history.
	Run *ToldRun `json:"run,omitempty"`
}

// ToldRun is what history has of a run beside its hops.
type ToldRun struct {
	history.Summary
	// Tasks and HasData are as in RecordedRun.
	Tasks   []Task        `json:"tasks,omitempty"`
	HasData bool          `json:"hasData,omitempty"`
	Input   *history.Data `json:"input,omitempty"`
	Output  *history.Data `json:"output,omitempty"`
}

// Activity counts a subscription's calls in one process over the last minute, or over the last
// Seconds if the process has known it for less.
type Activity struct {
	Channel      string  `json:"channel"`
	Subscription string  `json:"subscription"`
	Seconds      float64 `json:"seconds"`
	// Calls were made of the step, of which Failed did, and InPod ran in one pod with others.
	// Direct ones were short-circuited: the event came from the step before, and not from the log.
	Calls  int64 `json:"calls"`
	Failed int64 `json:"failed"`
	InPod  int64 `json:"inPod"`
	Direct int64 `json:"direct"`
	// Recent are the calls in twelve times 5 s, the last ones last, without the 5 s under way.
	Recent [12]int64 `json:"recent"`
	// Took is the time of all calls, and Pod the last pod that shared the step with others.
	Took time.Duration `json:"tookNs"`
	Pod  string        `json:"pod,omitempty"`
	// Problem is why the last call failed, if it did.
	Problem string `json:"problem,omitempty"`
}

// Historian keeps a history of events.
type Historian interface {
	// Events returns the events that a choice selects, at most Limit. ID, Source and Type may match
	// any event on the way.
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

// Hops tells of each hop in a namespace ("": in all) as it happens, until ctx or the process ends.
func (c *Client) Hops(ctx context.Context, namespace string, tell func(*Hop)) error {
	q := make(url.Values)
	if namespace != "" {
		q.Set("namespace", namespace)
	}
	err := c.each(ctx, http.MethodGet, HopsPath, q, func(d *json.Decoder) error {
		var h Hop
		err := d.Decode(&h)
		if err == nil {
			tell(&h)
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
