package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/loop"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

// URL paths of the steps. The first echoes the event, and the second ends the flow.
const (
	answering = "/answer"
	lastStep  = "/last"
)

const (
	clients = 64
	// Limits on the number and total size of the events in flight.
	underWay      = 256
	underWayBytes = 16 << 20
	// patience is how long to wait for the events in flight to arrive.
	patience = 2 * time.Minute
)

// cost is the CPU time per event, in microseconds.
type cost struct {
	dispatcher, broker float64
	rate               float64 // events per second during the measurement
}

func (c cost) String() string {
	return fmt.Sprintf("dispatcher %.1f µs, broker %.1f µs, %.0f events/s", c.dispatcher, c.broker, c.rate)
}

// steps is the HTTP server that plays every step of every flow.
type steps struct {
	url     string
	server  *fasthttp.Server
	arrived atomic.Int64
	places  atomic.Pointer[chan struct{}] // semaphore of the current load: each event in flight holds one slot
	nextID  atomic.Int64
}

func serveSteps() (*steps, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s := &steps{url: "http://" + l.Addr().String()}
	none := make(chan struct{})
	s.places.Store(&none)
	s.server = &fasthttp.Server{Handler: s.take, MaxRequestBodySize: 64 << 20}
	go func() { _ = s.server.Serve(l) }()
	return s, nil
}

func (s *steps) close() { _ = s.server.Shutdown() }

func (s *steps) take(c *fasthttp.RequestCtx) {
	if string(c.Path()) == answering {
		for name, value := range c.Request.Header.All() {
			if bytes.HasPrefix(name, []byte("Ce-")) || string(name) == "Content-Type" {
				c.Response.Header.SetBytesKV(name, value)
			}
		}
		c.Response.SetBody(c.Request.Body())
		return
	}
	s.arrived.Add(1)
	select {
	case <-*s.places.Load():
	default: // do not block: a duplicate delivery may find the semaphore empty
	}
	c.SetStatusCode(http.StatusAccepted)
}

// load sends events of the given size, and returns the CPU time per event of the dispatcher and broker processes.
func (s *steps) load(ctx context.Context, o options, url string, size, dispatcher, broker int) (c cost, err error) {
	places := make(chan struct{}, max(8, min(underWay, underWayBytes/size)))
	s.places.Store(&places)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var measuring sync.WaitGroup
	var failed error
	measuring.Go(func() {
		defer cancel()
		c, failed = s.watch(ctx, o, dispatcher, broker)
	})
	err = s.post(ctx, url, size, places)
	measuring.Wait()
	for deadline := time.Now().Add(patience); len(places) > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			return c, errors.Join(err, fmt.Errorf("%d events did not arrive within %v", len(places), patience))
		}
	}
	return c, errors.Join(err, failed)
}

// watch waits for the warm-up, and then measures for the configured time and at least leastEvents events.
func (s *steps) watch(ctx context.Context, o options, dispatcher, broker int) (cost, error) {
	if err := s.await(ctx, o.warm, 1); err != nil {
		return cost{}, err
	}
	var used [2][2]time.Duration
	var arrived [2]int64
	began := time.Now()
	for i := range used {
		for j, pid := range []int{dispatcher, broker} {
			if pid == 0 {
				continue
			}
			var err error
			if used[i][j], err = process.CPU(pid); err != nil {
				return cost{}, err
			}
		}
		arrived[i] = s.arrived.Load()
		if i > 0 {
			break
		}
		if err := s.await(ctx, o.load, leastEvents); err != nil {
			return cost{}, err
		}
	}
	n := float64(arrived[1] - arrived[0])
	micros := func(j int) float64 { return float64((used[1][j] - used[0][j]).Microseconds()) / n }
	return cost{micros(0), micros(1), n / time.Since(began).Seconds()}, nil
}

// leastEvents is the minimum number of events per measurement, however long they take.
const leastEvents = 50

// await waits until the given time has passed and the given number of events has arrived.
func (s *steps) await(ctx context.Context, least time.Duration, events int64) error {
	began, before := time.Now(), s.arrived.Load()
	for time.Since(began) < least || s.arrived.Load()-before < events {
		if time.Since(began) > least+patience {
			return fmt.Errorf("%d events arrived within %v, want %d", s.arrived.Load()-before, least+patience, events)
		}
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// post sends events from several clients until ctx ends. places is a semaphore that limits the events in flight.
func (s *steps) post(ctx context.Context, url string, size int, places chan struct{}) error {
	client := loop.NewFastClient(url)
	defer client.CloseIdleConnections()
	data := bytes.Repeat([]byte("x"), size)
	errs := make([]error, clients)
	var posting sync.WaitGroup
	for i := range clients {
		posting.Go(func() {
			request, response := fasthttp.AcquireRequest(), fasthttp.AcquireResponse()
			defer fasthttp.ReleaseRequest(request)
			defer fasthttp.ReleaseResponse(response)
			request.SetRequestURI(url)
			request.Header.SetMethod(http.MethodPost)
			request.Header.SetContentType("application/octet-stream")
			for name, value := range map[string]string{"Ce-Specversion": "1.0", "Ce-Source": "/bench", "Ce-Type": "capacity"} {
				request.Header.Set(name, value)
			}
			request.SetBodyRaw(data)
			for errs[i] == nil {
				select {
				case places <- struct{}{}:
				case <-ctx.Done():
					return
				}
				request.Header.Set("Ce-Id", strconv.FormatInt(s.nextID.Add(1), 10))
				if err := client.Do(request, response); err != nil {
					errs[i] = err
				} else if code := response.StatusCode(); code != http.StatusAccepted {
					errs[i] = fmt.Errorf("an event is answered with %d: %s", code, response.Body())
				}
			}
		})
	}
	posting.Wait()
	return errors.Join(errs...)
}
