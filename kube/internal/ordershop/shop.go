// Package ordershop is for tests: the customers, the approver and the bank of an order workflow, and a reference for how each order ends.
//
//	order --> charge --> approval, by a link --+--> refund, unless approved --> end
//	                 '-> cancellation, heard --'
//
// # Goroutines
//
// Shop.Run starts and awaits one for each order.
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

// Order returns the file of the workflow "order", for a Shop at url and a Broker "news". A later version listens with
// another filter, so that runs of the former one depend on theirs being kept.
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

// Refund returns the file of the workflow "refund".
func Refund(url string) string {
	return fmt.Sprintf(`document: {dsl: '1.0.3', namespace: shop, name: refund, version: '1'}
do:
- settle: {wait: PT2S}
- refund: {call: http, with: {method: post, endpoint: '%s/refund/{n}'}}
`, url)
}

// reference returns how order n is to end.
func reference(n int) string { return []string{"yes", "no", "cancelled"}[n%3] }

// Shop is the server that the workflows call, and their client. Its fields are not changed once it is used.
type Shop struct {
	// Workflow and Broker are addresses.
	Workflow, Broker string
	Client           *http.Client
	// Orders are posted, one after each Every.
	Orders int
	Every  time.Duration
	// Think returns when the approver or the customer of an order has decided, or ctx has ended.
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

// Report says how far the orders are.
type Report struct {
	Asked, Ended int
	// Wrong are the orders that have ended otherwise than the reference.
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
		// After a kill a call may be made again, but only with the same key.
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

// Run posts the orders, and decides each as the reference says, until all is done or ctx ends.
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
			return // the order does not end, which the test reports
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
