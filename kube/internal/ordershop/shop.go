// Package ordershop simulates the customers, approver and bank of an order workflow for tests, and checks each order's outcome.
//
//	order --> charge --> approval, by a link --+--> refund, unless approved --> end
//	                 '-> cancellation, heard --'
//
// # Goroutines
//
// Shop.Run starts one goroutine per order and waits for all of them.
package ordershop

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Order returns the definition of the workflow "order", which uses a Shop at url and the Broker "news". Each version listens for
// a different event type, to test that waiting runs keep their event filter when the definition changes.
func Order(url string, version int) string {
	return fmt.Sprintf(`document:
  {dsl: '1.0.3', namespace: shop, name: order, version: '%[2]d', metadata: {sidestep.dev/broker: news, sidestep.dev/channel: {deduplicate: 2h, delivery: {retry: 20}}}}
do:
- charge: {call: http, with: {method: post, endpoint: '%[1]s/charge/{n}'}, output: {as: $input}}
- decide:
    fork:
      compete: true
      branches:
      - approval:
          metadata: {sidestep.dev/answers-within: 2h}
          call: http
          with: {method: post, endpoint: '%[1]s/ask/{n}?version=%[2]d'}
          output: {as: .answer}
      - cancellation:
          listen: {to: {one: {with: {type: cancel.v%[2]d}, correlate: {n: {from: .subject, expect: '${ $workflow.input.n }'}}}}}
          output: {as: '"cancelled"'}
    output: {as: '$input + {end: .}'}
- refund:
    if: .end != "yes"
    run: {workflow: {namespace: shop, name: refund, version: '1'}}
    output: {as: $input}
- report: {call: http, with: {method: post, endpoint: '%[1]s/{end}/{n}'}}
`, url, version)
}

// Refund returns the definition of the workflow "refund".
func Refund(url string) string {
	return fmt.Sprintf(`document: {dsl: '1.0.3', namespace: shop, name: refund, version: '1'}
do:
- settle: {wait: PT2S}
- refund: {call: http, with: {method: post, endpoint: '%s/refund/{n}'}}
`, url)
}

// reference returns the expected outcome of order n.
func reference(n int) string { return []string{"yes", "no", "cancelled"}[n%3] }

// Shop starts the workflows and serves their calls. Its fields must not change after first use.
type Shop struct {
	// Workflow and Broker are the URLs that orders and cancellations are posted to.
	Workflow, Broker string
	Client           *http.Client
	// Orders is the number of orders to post, and Every is the interval between them.
	Orders int
	Every  time.Duration
	// Think simulates the time that a person takes to decide on an order. It must return when ctx ends.
	Think func(ctx context.Context)

	mu     sync.Mutex
	orders map[int]*order
}

type order struct {
	asked         chan struct{} // closed when link and version are set
	link, version string
	keys          map[string]map[string]bool // the Idempotency-Keys of calls, by the first part of their path
}

func (s *Shop) order(n int) *order {
	if s.orders == nil {
		s.orders = make(map[int]*order)
	}
	if s.orders[n] == nil {
		s.orders[n] = &order{asked: make(chan struct{}), keys: make(map[string]map[string]bool)}
	}
	return s.orders[n]
}

// Report summarizes the progress of the orders.
type Report struct {
	Asked, Ended int
	// Wrong describes the orders that ended with an unexpected outcome.
	Wrong []string
}

// Report returns the present state.
func (s *Shop) Report() (r Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, o := range s.orders {
		if o.link != "" {
			r.Asked++
		}
		ends, refunds := len(o.keys["yes"])+len(o.keys["no"])+len(o.keys["cancelled"]), 1
		if ends == 0 {
			continue
		}
		if r.Ended++; reference(n) == "yes" {
			refunds = 0
		}
		// Count distinct idempotency keys and not calls, because a call may be repeated with the same key after a crash.
		if ends != 1 || len(o.keys[reference(n)]) != 1 || len(o.keys["charge"]) != 1 || len(o.keys["refund"]) != refunds {
			r.Wrong = append(r.Wrong, fmt.Sprintf("order %d, which is to end with %s, has made the calls %v", n, reference(n), o.keys))
		}
	}
	return r
}

// ServeHTTP takes the calls of the workflows, and answers GET with the Report.
func (s *Shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		_ = json.NewEncoder(w).Encode(s.Report()) // the reader notices a truncated answer
		return
	}
	call, number, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	n, err := strconv.Atoi(number)
	if err != nil {
		http.Error(w, "want /CALL/NUMBER", http.StatusNotFound)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.order(n)
	if o.keys[call] == nil {
		o.keys[call] = make(map[string]bool)
	}
	o.keys[call][r.Header.Get("Idempotency-Key")] = true
	if call != "ask" {
		return
	}
	if o.link == "" {
		close(o.asked)
	}
	o.link, o.version = r.Header.Get("Sidestep-Answer-Link"), r.URL.Query().Get("version")
	w.Header().Set("Sidestep-Answer-Choices", "yes, no")
	w.WriteHeader(http.StatusAccepted)
}

// Run posts the orders and drives each to its expected outcome. It returns when all are decided or ctx ends.
func (s *Shop) Run(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	for n := 0; n < s.Orders && sleep.For(ctx, s.Every); n++ {
		all.Go(func() { s.buy(ctx, n) })
	}
}

func (s *Shop) buy(ctx context.Context, n int) {
	id := strconv.Itoa(n)
	s.mu.Lock()
	o := s.order(n)
	s.mu.Unlock()
	s.post(ctx, s.Workflow, `{"n": "`+id+`"}`, "Idempotency-Key", id, "Content-Type", "application/json")
	select {
	case <-o.asked:
	case <-ctx.Done():
	}
	if s.Think(ctx); ctx.Err() != nil {
		return
	}
	s.mu.Lock()
	link, version := o.link, o.version
	s.mu.Unlock()
	if end := reference(n); end != "cancelled" {
		s.post(ctx, link+"?answer="+end, "")
		return
	}
	s.post(ctx, s.Broker, "", "Ce-Specversion", "1.0", "Ce-Id", id, "Ce-Source", "/shop", "Ce-Type", "cancel.v"+version, "Ce-Subject", id)
}

// post tries until a request succeeds.
func (s *Shop) post(ctx context.Context, url, body string, headers ...string) {
	for pause := time.Duration(0); sleep.For(ctx, pause); pause = 500 * time.Millisecond {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
		if err != nil {
			return // the test will report the unfinished order
		}
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		res, err := s.Client.Do(r)
		if err != nil {
			continue
		}
		_, _ = io.Copy(io.Discard, res.Body)
		if res.Body.Close(); res.StatusCode < http.StatusMultipleChoices {
			return
		}
	}
}
