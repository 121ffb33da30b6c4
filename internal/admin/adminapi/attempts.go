package adminapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"
)

// AttemptsPath is the route of the attempts under way: one Attempt a line, the longest first.
const AttemptsPath = "/api/v1/attempts"

// Attempt is a call of a step that is not over. Each process tells of its own.
type Attempt struct {
	// Channel and Subscription identify the step, as in Step.
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	// ID, Source and Type identify the event that the step has.
	ID     string `json:"id"`
	Source string `json:"source"`
	Type   string `json:"type"`
	// Step is its Name. Entry is the Run's, whose record the subscription StoredFor has meanwhile; "" until
	// the step has a place for the event.
	Step      string `json:"step,omitempty"`
	Entry     string `json:"entry,omitempty"`
	StoredFor string `json:"storedFor,omitempty"`
	// Task is the Path of the workflow's task that makes the call.
	Task string `json:"task,omitempty"`
	// Attempt counts from 1. It was begun at Since, and ends at Until if the step has not answered by then; nil:
	// it may go on for any time, or waits for a place at the step.
	Attempt int        `json:"attempt"`
	Since   time.Time  `json:"since"`
	Until   *time.Time `json:"until,omitempty"`
}

// longest returns at most so many attempts, the longest first.
func longest(all []Attempt, most int) []Attempt {
	slices.SortFunc(all, func(a, b Attempt) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID)) })
	return all[:min(len(all), most)]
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

// Attempts lists the attempts under way at the chosen steps. OlderThan is their least duration.
func (c *Client) Attempts(ctx context.Context, choice Choice) ([]Attempt, error) {
	return list[Attempt](ctx, c, http.MethodGet, AttemptsPath, choice.Query())
}
