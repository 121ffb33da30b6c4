package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// length is the number of Triggers in the chain.
	length = 5
	// dataBytes is the size of each event's data.
	dataBytes = 1 << 10
	// patience is the timeout for one event to arrive.
	patience = 30 * time.Second
	// warmUp is how many unmeasured events are sent first.
	warmUp = 20
)

// sample holds the latencies of one event, in microseconds.
type sample struct {
	Hop float64 `json:"hop"` // mean time from one step's handler to the next
	Way float64 `json:"way"` // from the POST to the last step
}

// steps is the HTTP server that implements all steps for both Brokers. It also sends the events.
type steps struct {
	mu   sync.Mutex
	came map[string]*[length]time.Time // arrival time at each step, by ID of the event in flight
	last chan string                   // IDs of events that have reached the last step
}

func serve(ctx context.Context, address string) error {
	s := &steps{came: make(map[string]*[length]time.Time), last: make(chan string, 16)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST /step/{number}", s.step)
	mux.HandleFunc("GET /round", s.round)
	server := &http.Server{Addr: address, Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	stopped := context.AfterFunc(ctx, func() { server.Close() })
	defer stopped()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// typeOf returns the event type that step n receives, counting from 1.
func typeOf(n int) string { return fmt.Sprint("step", n) }

// step answers with the event that the next step gets.
func (s *steps) step(w http.ResponseWriter, r *http.Request) {
	at := time.Now()
	n, err := strconv.Atoi(r.PathValue("number"))
	if err != nil || n < 1 || n > length {
		http.NotFound(w, r)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	id := r.Header.Get("Ce-Id")
	s.mu.Lock()
	if came := s.came[id]; came != nil && came[n-1].IsZero() {
		came[n-1] = at
	}
	s.mu.Unlock()
	if n == length {
		w.WriteHeader(http.StatusNoContent)
		select {
		case s.last <- id:
		default: // do not block if the sender has stopped waiting for this event
		}
		return
	}
	for name, value := range map[string]string{
		"Ce-Id": id, "Ce-Source": "/bench", "Ce-Type": typeOf(n + 1), "Ce-Specversion": "1.0", "Content-Type": "text/plain",
	} {
		w.Header().Set(name, value)
	}
	_, _ = w.Write(body)
}

// round sends events to a Broker one at a time, and responds with their latencies.
func (s *steps) round(w http.ResponseWriter, r *http.Request) {
	to, err := url.Parse(r.FormValue("to"))
	n, wrong := strconv.Atoi(r.FormValue("events"))
	if err != nil || wrong != nil || to.Host == "" {
		http.Error(w, "want to=URL and events=NUMBER", http.StatusBadRequest)
		return
	}
	var all []sample
	id := func() string { return fmt.Sprintf("%x", time.Now().UnixNano()) }
	for range warmUp {
		if err == nil {
			err = s.sendAgain(r.Context(), to.String(), id())
		}
	}
	for range n {
		if err == nil {
			var one sample
			one, err = s.send(r.Context(), to.String(), id())
			all = append(all, one)
		}
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(all) // ignore the error: the caller notices a truncated response
}

var errRefused = errors.New("the Broker refused an event")

// sendAgain sends an unmeasured event and retries if it is refused, because a new Broker may not be ready yet.
func (s *steps) sendAgain(ctx context.Context, to, id string) error {
	for end := time.Now().Add(patience); ; {
		_, err := s.send(ctx, to, id)
		if !errors.Is(err, errRefused) || time.Now().After(end) {
			return err
		}
		time.Sleep(time.Second)
	}
}

func (s *steps) send(ctx context.Context, to, id string) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	came := new([length]time.Time)
	s.mu.Lock()
	s.came[id] = came
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.came, id)
	}()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to, strings.NewReader(strings.Repeat("x", dataBytes)))
	if err != nil {
		return sample{}, err
	}
	for name, value := range map[string]string{
		"Ce-Id": id, "Ce-Source": "/bench", "Ce-Type": typeOf(1), "Ce-Specversion": "1.0", "Content-Type": "text/plain",
	} {
		req.Header.Set(name, value)
	}
	began := time.Now()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return sample{}, err
	}
	_, _ = io.Copy(io.Discard, resp.Body)
	resp.Body.Close()
	if resp.StatusCode != http.StatusAccepted {
		return sample{}, fmt.Errorf("%w: %s", errRefused, resp.Status)
	}
	for {
		select {
		case is := <-s.last:
			if is != id {
				continue // a duplicate of an earlier event
			}
		case <-ctx.Done():
			return sample{}, fmt.Errorf("event %s has not come to the last step: %w", id, ctx.Err())
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		return sample{
			Hop: micros(came[length-1].Sub(came[0])) / (length - 1),
			Way: micros(came[length-1].Sub(began)),
		}, nil
	}
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
