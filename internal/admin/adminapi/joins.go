package adminapi

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// The routes for joins. JoinsPath returns one Join per line, and the others return one Ended. Each join has one leader process,
// and only that process can list, release or drop the events waiting in it.
const (
	JoinsPath        = "/api/v1/joins"
	ReleaseWaitsPath = "/api/v1/joins/release"
	DropWaitsPath    = "/api/v1/joins/drop"
)

// Join is where the answers of a Parallel's branches, or the events of a Trigger, wait for each other.
type Join struct {
	// Flow, Channel and Subscription identify the step that owns the join, as in Step. That step is the Trigger, or a Parallel's first
	// branch.
	Flow         string `json:"flow,omitempty"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// Name is the name of the Parallel or the Trigger.
	Name string `json:"name"`
	// Parts is what the join waits for: a Parallel's branch names, or a Trigger's event types. By is the attribute by which a Trigger
	// groups events. Parts, By and Within are empty once the join has been removed.
	Parts  []string      `json:"parts,omitempty"`
	By     string        `json:"by,omitempty"`
	Within time.Duration `json:"withinNs,omitempty"`
	// Continues is set if a join that times out forwards the parts that have arrived. If it is not set, those parts become a dead
	// letter.
	Continues bool `json:"continues,omitempty"`
	// AnswersWithin is how long a step that responds with 202 may take to post its real answer. It is set only for the joins in which
	// events wait for such answers.
	AnswersWithin time.Duration `json:"answersWithinNs,omitempty"`
	// Workflow is set if the join is where a workflow's runs wait for asynchronous answers and for events.
	Workflow bool `json:"workflow,omitempty"`
	// Leads is set if the responding process is the join's leader, the only process that can list its waiting events. Unknown is set if
	// events may be waiting that this report could not list.
	Leads   bool `json:"leads,omitempty"`
	Unknown bool `json:"unknown,omitempty"`
	// Keys counts all groups of events that are still incomplete in this join. Waits lists the groups that match the query.
	Keys  int    `json:"keys"`
	Waits []Wait `json:"waits,omitempty"`
}

// Wait is an incomplete join for one key: only some of its parts have arrived.
type Wait struct {
	// Key is a hash that identifies the wait. ID is what the events have in common: the joined attribute's value for a Trigger, or the
	// event id for a Parallel.
	Key   string     `json:"key"`
	ID    string     `json:"id"`
	Since time.Time  `json:"since"`
	Until time.Time  `json:"until"`
	Parts []WaitPart `json:"parts"`
	// RunID is the event's original id, if it differs from ID.
	RunID string `json:"runId,omitempty"`
	// Late names the step whose asynchronous answer this wait is for. It is empty for other kinds of wait.
	Late string `json:"late,omitempty"`
}

// WaitPart is the state of one expected part of a join: a branch or an event type.
type WaitPart struct {
	Name string `json:"name"`
	// Outcome is arrived, missing, unwanted, empty, failed or lost. The event that a finished join emits uses the same words.
	Outcome string `json:"outcome"`
	// ID and Source identify the event that has arrived.
	ID     string `json:"id,omitempty"`
	Source string `json:"source,omitempty"`
}

// Names returns comma-separated lists of the parts that have arrived and the parts that are missing.
func (w *Wait) Names() (come, missing string) {
	var lists [2][]string
	for _, p := range w.Parts {
		switch p.Outcome {
		case "missing":
			lists[1] = append(lists[1], p.Name)
		case "arrived":
			lists[0] = append(lists[0], p.Name)
		default:
			lists[0] = append(lists[0], p.Name+" ("+p.Outcome+")")
		}
	}
	return strings.Join(lists[0], ", "), strings.Join(lists[1], ", ")
}

// Ended is the result of Joiner.EndWaits: how many incomplete groups of events were released or dropped.
type Ended struct {
	Waits int `json:"waits"`
}

// WaitChoice selects incomplete groups of events in joins. Choice.ID matches a group's Wait.ID, or the current or original id of any event
// in the group.
type WaitChoice struct {
	Choice
	// Keys are values of Wait.Key.
	Keys []string
}

const keysParameter = "keys"

func (c *WaitChoice) query() url.Values {
	q := c.Query()
	if len(c.Keys) > 0 {
		q.Set(keysParameter, strings.Join(c.Keys, ","))
	}
	return q
}

func waitChoiceOf(r *http.Request, c Choice) (WaitChoice, error) {
	choice := WaitChoice{Choice: c}
	if keys := r.URL.Query().Get(keysParameter); keys != "" {
		choice.Keys = strings.Split(keys, ",")
	}
	switch {
	case c.Reason != "" || c.Source != "" || c.Type != "":
		return choice, bad("waits are not chosen by reason, source or type: want id, older-than or keys")
	case choice.Keys != nil && (c.ID != "" || c.OlderThan != 0):
		return choice, bad("keys name the waits exactly: leave out id and older-than")
	case c.Limit > MaxListed || len(choice.Keys) > MaxListed:
		return choice, bad("want a limit of %d, and as many keys, at most", MaxListed)
	}
	return choice, nil
}

// Joiner lets an operator list the events that wait in joins, and release or drop them.
type Joiner interface {
	// Joins lists the chosen joins. For each, it includes up to c.Limit incomplete groups of events, the oldest first.
	Joins(ctx context.Context, c WaitChoice) ([]Join, error)
	// EndWaits makes the chosen incomplete joins continue without their missing parts. If drop is set, it deletes them instead.
	EndWaits(ctx context.Context, c WaitChoice, drop bool) (int, error)
}

// JoinsHandler serves JoinsPath and the routes beneath it. A nil guard admits every caller.
func JoinsHandler(j Joiner, guard Guard) http.Handler {
	h := &handler{guard: guard}
	mux := http.NewServeMux()
	mux.Handle("GET "+JoinsPath, h.read(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		choice, err := waitChoiceOf(r, c)
		if err != nil {
			return err
		}
		choice.Limit = cmp.Or(choice.Limit, len(choice.Keys), DefaultLimit)
		all, err := j.Joins(r.Context(), choice)
		if err == nil {
			lines(w, all)
		}
		return err
	}, keysParameter))
	for _, path := range []string{ReleaseWaitsPath, DropWaitsPath} {
		mux.Handle("POST "+path, h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
			choice, err := waitChoiceOf(r, c)
			if err != nil {
				return err
			}
			n, err := j.EndWaits(r.Context(), choice, path == DropWaitsPath)
			if err == nil {
				lines(w, []Ended{{n}})
			}
			return err
		}, keysParameter))
	}
	return mux
}

// MergeJoins merges the lists of several processes, preferring the report of each join's leader. It sorts by subscription.
func MergeJoins(answers ...[]Join) []Join {
	rank := func(j *Join) int {
		switch {
		case j.Leads:
			return 0
		case j.Unknown:
			return 1
		}
		return 2
	}
	all := slices.Concat(answers...)
	slices.SortFunc(all, func(a, b Join) int { return cmp.Or(cmp.Compare(a.Subscription, b.Subscription), rank(&a)-rank(&b)) })
	return slices.CompactFunc(all, func(a, b Join) bool { return a.Subscription == b.Subscription })
}

// Joins implements Joiner.
func (c *Client) Joins(ctx context.Context, choice WaitChoice) ([]Join, error) {
	return list[Join](ctx, c, http.MethodGet, JoinsPath, choice.query())
}

// EndWaits implements Joiner.
func (c *Client) EndWaits(ctx context.Context, choice WaitChoice, drop bool) (int, error) {
	path := ReleaseWaitsPath
	if drop {
		path = DropWaitsPath
	}
	all, err := list[Ended](ctx, c, http.MethodPost, path, choice.query())
	if err != nil || len(all) == 0 {
		return 0, err
	}
	return all[0].Waits, nil
}
