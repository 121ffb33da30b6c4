package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// kept is the JSON line that a step prints after it writes a file.
type kept struct {
	ID    string `json:"id"`
	File  string `json:"file"`
	Bytes int    `json:"bytes"`
}

// journal collects, for each event ID, the calls to steps (hops) and the files that the steps wrote.
type journal struct {
	mu      sync.Mutex
	hops    map[string][]adminapi.Hop
	kept    map[string][]kept
	changed chan struct{}       // closed and replaced at each change
	live    func(*adminapi.Hop) // if set, called with each new hop
}

func newJournal() *journal {
	return &journal{hops: make(map[string][]adminapi.Hop), kept: make(map[string][]kept), changed: make(chan struct{})}
}

func (j *journal) addHop(h *adminapi.Hop) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.live != nil {
		j.live(h) // show h without storing it, because live mode may run for days
		return
	}
	j.hops[h.ID] = append(j.hops[h.ID], *h)
	j.wake()
}

func (j *journal) addKept(k kept) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.live == nil {
		j.kept[k.ID] = append(j.kept[k.ID], k)
		j.wake()
	}
}

func (j *journal) wake() {
	close(j.changed)
	j.changed = make(chan struct{})
}

// showLive makes the journal stop storing hops (calls to steps), and pass them to the given function instead.
func (j *journal) showLive(show func(*adminapi.Hop)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.live = show
}

// await waits until the event's recorded step calls and files satisfy the given predicate, and returns them.
func (j *journal) await(ctx context.Context, id string, all func([]adminapi.Hop, []kept) bool) ([]adminapi.Hop, []kept, error) {
	for {
		j.mu.Lock()
		hops, files, changed := slices.Clone(j.hops[id]), slices.Clone(j.kept[id]), j.changed
		j.mu.Unlock()
		if all(hops, files) {
			slices.SortStableFunc(hops, func(a, b adminapi.Hop) int {
				return cmp.Or(a.Start.Compare(b.Start), cmp.Compare(a.Attempt, b.Attempt))
			})
			return hops, files, nil
		}
		select {
		case <-ctx.Done():
			return nil, nil, fmt.Errorf("wait for event %s, seen on %d hops so far: %w", id, len(hops), context.Cause(ctx))
		case <-changed:
		}
	}
}

// watchHops streams the dispatcher's reports of step calls (hops) into the journal. Once watchHops has returned, no new call is
// missed. The returned function ends the stream, and waits for the reader to exit.
func watchHops(ctx context.Context, fail func(error), j *journal, url string) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("watch hops: %w", err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err == nil && resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		err = errors.New(resp.Status)
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("watch hops: %w", err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer resp.Body.Close()
		if err := readHops(resp.Body, j); !endsSoon(ctx) {
			fail(fmt.Errorf("the stream of hops ended: %w", err))
		}
	}()
	return func() { cancel(); <-done }, nil
}

func readHops(r io.Reader, j *journal) error {
	dec := json.NewDecoder(r)
	for {
		var h adminapi.Hop
		if err := dec.Decode(&h); err != nil {
			return err
		}
		j.addHop(&h)
	}
}
