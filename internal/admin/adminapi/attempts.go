package adminapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"
)

// AttemptsPath lists the attempts in flight: one Attempt per line, the longest-running first.
const AttemptsPath = "/api/v1/attempts"

// Attempt is an in-flight call to a step. Each process reports only its own calls.
type Attempt struct {
	// Channel and Subscription identify the step, as in Step.
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// ID, Source and Type identify the event being delivered.
	ID     string `json:"id"`
	Source string `json:"source"`
	Type   string `json:"type"`
	// Step is the step's display name. Entry is the run's internal ID (Run.Entry). StoredFor is the subscription that read the event from
	// the log, which may be an earlier step. It is empty while the call waits for a concurrency slot.
	Step      string `json:"step,omitempty"`
	Entry     string `json:"entry,omitempty"`
	StoredFor string `json:"storedFor,omitempty"`
	// Scope is the Run.Scope of the record that the call is made for, if that is known.
	Scope string `json:"scope,omitempty"`
	// Task is the Path of the workflow's task that makes the call.
	Task string `json:"task,omitempty"`
	// Attempt counts from 1. Since is when the attempt began, and Until is when it times out. Until is nil if there is no
	// timeout, or if the call is still waiting for a slot.
	Attempt int        `json:"attempt"`
	Since   time.Time  `json:"since"`
	Until   *time.Time `json:"until,omitempty"`
	// Because, if set, says why the event waits in memory at this step. No call is in flight then.
	Because string `json:"because,omitempty"`
}

// longest returns up to limit attempts, the longest-running first.
func longest(all []Attempt, limit int) []Attempt {
	slices.SortFunc(all, func(a, b Attempt) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID)) })
	return all[:min(len(all), limit)]
}

// AttemptsHandler serves AttemptsPath. A nil guard admits every caller.
func AttemptsHandler(of func(c Choice) []Attempt, guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.read(func(w http.ResponseWriter, _ *http.Request, c Choice) error {
		if c.Limit > MaxListed {
			return bad("limit is %d: want %d at most", c.Limit, MaxListed)
		}
		lines(w, longest(of(c), cmp.Or(c.Limit, DefaultLimit)))
		return nil
	})
}

// Attempts lists the attempts in flight at the chosen steps. Choice.OlderThan sets their minimum duration.
func (c *Client) Attempts(ctx context.Context, choice Choice) ([]Attempt, error) {
	return list[Attempt](ctx, c, http.MethodGet, AttemptsPath, choice.Query())
}
