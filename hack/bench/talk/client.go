package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// sample holds the latencies of one event, in ms.
type sample struct {
	Hops     []float64 `json:"hops"`     // for each pair of steps, from when the first sends the event until the second has read it
	Way      float64   `json:"way"`      // from the start of the POST until the last step has read the event
	First    float64   `json:"first"`    // from the start of the POST until the first step has read the event
	Accepted float64   `json:"accepted"` // from the start of the POST until its response
}

// outcome is the client's report of one round.
type outcome struct {
	Samples []sample `json:"samples"`
	Failed  int      `json:"failed"` // events that did not get through
	Error   string   `json:"error"`  // error of the last failed event
}

// order describes a round of events, which the client sends one at a time.
type order struct {
	to           string
	calls        bool // each step calls the next one
	bytes        int64
	warm, events int // numbers of warm-up events and of measured events; extra ones make up for failures
	patience     time.Duration
}

// client sends events, and waits for the last step to report each arrival.
type client struct {
	mu    sync.Mutex
	waits map[string]chan http.Header // by the id of an event
}

func newClient() *client { return &client{waits: make(map[string]chan http.Header)} }

func (c *client) arrived(w http.ResponseWriter, r *http.Request) {
	id := r.Header.Get("Ce-Id")
	c.mu.Lock()
	defer c.mu.Unlock()
	if wait := c.waits[id]; wait != nil { // nil for a duplicate
		delete(c.waits, id)
		wait <- r.Header
	}
	w.WriteHeader(http.StatusAccepted)
}

func (c *client) round(w http.ResponseWriter, r *http.Request) {
	o, err := readOrder(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var out outcome
	for n := 0; len(out.Samples) < o.events && out.Failed <= o.warm+o.events; n++ {
		s, err := c.send(r.Context(), &o)
		if err != nil {
			out.Failed, out.Error = out.Failed+1, err.Error()
			if o.bytes > mib && errors.Is(err, errLate) {
				break // a large event timed out, and further ones would too
			}
		} else if n >= o.warm {
			out.Samples = append(out.Samples, s)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // ignore the error: the caller notices a truncated response
}

func readOrder(r *http.Request) (order, error) {
	o := order{to: r.FormValue("to"), calls: r.FormValue("calls") == "true"}
	var wrong [4]error
	o.bytes, wrong[0] = strconv.ParseInt(r.FormValue("bytes"), 10, 64)
	o.warm, wrong[1] = strconv.Atoi(r.FormValue("warm"))
	o.events, wrong[2] = strconv.Atoi(r.FormValue("events"))
	o.patience, wrong[3] = time.ParseDuration(r.FormValue("patience"))
	return o, errors.Join(wrong[:]...)
}

// fromZero sends one event, wakes the given steps at the same moment, and answers with the seconds until the last step has the event.
func (c *client) fromZero(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Minute)
	defer cancel()
	h, wait, forget := c.expect()
	defer forget()
	h.Set("Content-Type", "application/json")
	began, data := time.Now(), fmt.Sprintf(`{"id": %q}`, h.Get("Ce-Id"))
	for _, step := range r.URL.Query()["wake"] {
		go func() { _ = post(ctx, step, http.Header{"User-Agent": {"Knative-Activator-Probe"}}, http.NoBody, 0) }() // queue-proxy answers 400
	}
	if err := post(ctx, r.FormValue("to"), h, strings.NewReader(data), int64(len(data))); err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	select {
	case <-wait:
		fmt.Fprint(w, time.Since(began).Seconds())
	case <-ctx.Done():
		http.Error(w, errLate.Error(), http.StatusGatewayTimeout)
	}
}

// expect returns the headers for a new event, and a channel that receives the last step's report of that event.
func (c *client) expect() (_ http.Header, _ <-chan http.Header, forget func()) {
	id := strconv.FormatInt(time.Now().UnixNano(), 36)
	wait := make(chan http.Header, 1)
	c.mu.Lock()
	c.waits[id] = wait
	c.mu.Unlock()
	forget = func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.waits, id)
	}
	return http.Header{
		"Ce-Specversion": {"1.0"}, "Ce-Id": {id}, "Ce-Source": {"/bench"}, "Ce-Type": {"dev.sidestep.bench"},
		"Content-Type": {"application/octet-stream"},
	}, wait, forget
}

// send sends an event and waits until the last step has it.
func (c *client) send(ctx context.Context, o *order) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, o.patience)
	defer cancel()
	h, wait, forget := c.expect()
	defer forget()
	if o.calls {
		h.Set(callsHeader, "true")
	}
	began := time.Now()
	if err := post(ctx, o.to, h, &payload{0, o.bytes}, o.bytes); err != nil {
		return sample{}, err
	}
	accepted := time.Since(began)
	select {
	case last := <-wait:
		if n := last.Get(bytesHeader); n != strconv.FormatInt(o.bytes, 10) {
			return sample{}, fmt.Errorf("%s bytes of %d came to the last step: %s", n, o.bytes, last.Get(shortHeader))
		}
		return read(began, accepted, last.Get(timesHeader))
	case <-ctx.Done():
		return sample{}, fmt.Errorf("%w after %v", errLate, o.patience)
	}
}

var errLate = errors.New("accepted, and not at the last step")

// read builds a sample from the timestamps that the steps have added.
func read(began time.Time, accepted time.Duration, times string) (sample, error) {
	all := strings.Split(strings.TrimPrefix(times, "."), ".")
	if len(all) != 2*length-1 {
		return sample{}, fmt.Errorf("an event has the times %q, want %d", times, 2*length-1)
	}
	at := make([]float64, len(all))
	for i, text := range all {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return sample{}, err
		}
		at[i] = float64(n-began.UnixNano()) / float64(time.Millisecond)
	}
	s := sample{Way: at[len(at)-1], First: at[0], Accepted: float64(accepted) / float64(time.Millisecond)}
	for i := 1; i < len(at); i += 2 {
		s.Hops = append(s.Hops, at[i+1]-at[i])
	}
	return s, nil
}
