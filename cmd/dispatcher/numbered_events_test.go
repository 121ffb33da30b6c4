package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// post identifies one POST of a numbered event. A POST without a response is retried with the same event ID, although the event
// may have been stored. Each POST carries its attempt number in an extension attribute, so that the accepted POST can be
// identified.
type post struct{ event, attempt int }

// Sizes of event data, in bytes. Events numbered firstLarge or higher are too large for a record, and use the payload store.
const (
	dataSize   = 256
	largeSize  = 300 << 10
	firstLarge = 1 << 20
)

// data returns the event's data, which must arrive unchanged.
func (p post) data() string {
	size := dataSize
	if p.event >= firstLarge {
		size = largeSize
	}
	s := fmt.Sprintf("event %d, post %d. ", p.event, p.attempt)
	return strings.Repeat(s, size/len(s)+1)[:size]
}

// sender posts numbered events, each until it is accepted.
type sender struct {
	url           string
	first, events int // first event number, and number of events
	client        http.Client

	accepted []atomic.Int32 // for each event, the attempt that got a 202; 0 if none has yet
	count    atomic.Int64   // number of accepted events
	refused  atomic.Int64   // posts that were answered 503
	broken   atomic.Int64   // posts that got no answer

	stop    context.CancelFunc
	working sync.WaitGroup
	begun   time.Time
	took    atomic.Int64 // nanoseconds until all events were accepted
}

// pause is the delay before an event is posted again.
const pause = 20 * time.Millisecond

// send posts numbered events in the background, starting at the given number. It reports errors to t, and stops with the test.
func send(t testing.TB, url string, first, events, clients int) *sender {
	t.Helper()
	s := &sender{url: url, first: first, events: events, accepted: make([]atomic.Int32, events)}
	transport := &http.Transport{MaxIdleConnsPerHost: clients, DisableCompression: true}
	s.client.Transport = transport
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	var next atomic.Int64
	s.begun = time.Now()
	for range clients {
		s.working.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= events {
					return
				}
				if err := s.deliver(ctx, i); err != nil {
					if ctx.Err() == nil {
						t.Errorf("post event %d: %v", first+i, err)
					}
					return
				}
			}
		})
	}
	t.Cleanup(func() {
		s.stop()
		s.working.Wait()
		transport.CloseIdleConnections()
	})
	return s
}

// deliver posts the ith event until it is accepted.
func (s *sender) deliver(ctx context.Context, i int) error {
	for attempt := 1; ; attempt++ {
		accepted, err := s.post(ctx, post{s.first + i, attempt})
		switch {
		case err != nil:
			return err
		case accepted:
			s.accepted[i].Store(int32(attempt))
			if s.count.Add(1) == int64(s.events) {
				s.took.Store(int64(time.Since(s.begun)))
			}
			return nil
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// post sends p and reports whether it was accepted. A 503 with Retry-After, a 408 or a missing response can be retried. Any other
// status than 202 is an error.
func (s *sender) post(ctx context.Context, p post) (bool, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url, strings.NewReader(p.data()))
	if err != nil {
		return false, err
	}
	h := r.Header
	h.Set("Ce-Specversion", "1.0")
	h.Set("Ce-Id", strconv.Itoa(p.event))
	h.Set("Ce-Source", "/numbered")
	h.Set("Ce-Type", "numbered")
	h.Set("Ce-Post", strconv.Itoa(p.attempt))
	h.Set("Content-Type", "text/plain")
	answer, err := s.client.Do(r)
	if err != nil {
		s.broken.Add(1)
		return false, nil
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	switch answer.StatusCode {
	case http.StatusAccepted:
		return true, nil
	case http.StatusServiceUnavailable:
		s.refused.Add(1)
		if n, err := strconv.Atoi(answer.Header.Get("Retry-After")); err != nil || n < 1 {
			return false, fmt.Errorf("503 with Retry-After %q: want seconds", answer.Header.Get("Retry-After"))
		}
		return false, nil
	case http.StatusRequestTimeout: // the client used an idle connection just as the dispatcher timed it out
		s.broken.Add(1)
		return false, nil
	}
	return false, fmt.Errorf("status %d: %s", answer.StatusCode, text)
}

// done reports whether all events were accepted.
func (s *sender) done() bool { return s.count.Load() == int64(s.events) }

// rate returns the accepted events per second, including the downtime after kills.
func (s *sender) rate() float64 {
	return float64(s.events) / time.Duration(s.took.Load()).Seconds()
}
