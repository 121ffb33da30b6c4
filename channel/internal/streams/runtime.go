package streams

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

const (
	requestTimeout = 20 * time.Second // for the user's servers
	checkInterval  = 5 * time.Second
	firstPause     = 20 * time.Millisecond
	leaderPoll     = time.Second
)

// errReopen ends a client's use although nothing is wrong.
var errReopen = errors.New("the client is opened again")

// Engine is the part of engine.Engine that sources use.
type Engine interface {
	Lead(uid string, work func(fetching, working context.Context, leads func() bool) error) error
	CapacityForRecords(c *flow.Channel, once bool) error
	PublishRecord(context.Context, *flow.Channel, *event.Event, engine.SourceRecord) error
	Tight(*event.Event) bool
}

// Task is the part of engine.Task that the steps of sources and sinks use.
type Task interface {
	Context() context.Context
	At() engine.LegState
}

// Memory is the part of engine.TaskBudget that sinks use.
type Memory interface {
	Grow(n int64) error
}

// Reporter is the part of engine.TaskReporter that the steps use.
type Reporter interface {
	Begin(s *flow.Step, dest, name, method string, number int) engine.Attempt
}

// Deps is what a Runtime uses. Claims may be nil.
type Deps struct {
	driver.Config
	Engine   Engine
	Backend  backend.Admin
	Tables   *flow.Tables
	Claims   *payload.Claims
	Budget   *budget.Budget
	Observer flow.Observer
	Logger   *slog.Logger
}

// Runtime runs the sources and sinks of the current table. It is safe for concurrent use.
type Runtime struct {
	Deps

	mu      sync.RWMutex
	clients map[string]*client // by subscription UID; nil after Stop
	running sync.WaitGroup
}

// client is a source or sink with one spec. An edit replaces the client, and keeps its report.
type client struct {
	*flow.Subscription
	report *report
	output *output // nil for a source
	start  startState
	rival  rival
	stop   context.CancelFunc
	done   chan struct{}
}

// New returns a Runtime. Call Follow after each change of the table, and Stop after closing the engine.
func New(d Deps) *Runtime { return &Runtime{Deps: d, clients: make(map[string]*client)} }

// isActive is false for a removed source, which stops at once. A removed sink still writes its backlog.
func isActive(s *flow.Step) bool {
	return s != nil && (s.Sink != nil || s.Source != nil && !s.Channel.Draining && !s.Channel.Closed)
}

// Follow starts and stops clients to match the current table.
func (rt *Runtime) Follow() {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	v := rt.Tables.Current()
	for uid, c := range rt.clients {
		if s := v.Step(uid); !isActive(s) {
			c.stop()
			delete(rt.clients, uid)
		} else if !reflect.DeepEqual(s.Source, c.Source) || !reflect.DeepEqual(s.Sink, c.Sink) {
			c.stop()
			c.report.hide() // the former spec's status must not count for the new spec
			rt.start(s, c.report, c.done)
		}
	}
	for s := range v.Steps() {
		if isActive(s) && rt.clients != nil && rt.clients[s.UID] == nil {
			rt.start(s, &report{logger: rt.Logger.With("channel", s.Channel.LogName())}, nil)
		}
	}
}

// start runs a client once its predecessor, if any, is done. rt.mu must be held.
func (rt *Runtime) start(s *flow.Step, r *report, predecessor <-chan struct{}) {
	ctx, stop := context.WithCancel(context.Background())
	c, use := &client{Subscription: s.Subscription, report: r, stop: stop, done: make(chan struct{})}, rt.read
	if s.Sink != nil {
		c.output, use = &output{address: addressOf(&s.Sink.Endpoint, s.Sink.Topic+s.Sink.Subject)}, rt.offerWriter
	}
	rt.clients[s.UID] = c
	rt.running.Go(func() {
		defer close(c.done)
		if predecessor != nil {
			<-predecessor
		}
		rt.keep(ctx, c, use)
	})
}

// keep calls use again and again, until ctx ends.
func (rt *Runtime) keep(ctx context.Context, c *client, use func(context.Context, *client) error) {
	defer c.report.hide()
	backoff := sleep.Backoff{First: firstPause, Max: checkInterval}
	for ctx.Err() == nil {
		began := time.Now()
		err := panics.Contain(c.report.logger, func() error { return use(ctx, c) })
		if time.Since(began) > checkInterval {
			backoff.Reset()
		}
		pause := backoff.Next()
		switch {
		case errors.Is(err, engine.ErrNotOurs):
			c.report.hide()
			pause = min(pause, leaderPoll)
		case errors.Is(err, errReopen), ctx.Err() != nil:
			pause = firstPause
		default:
			c.report.checked(nil, err)
		}
		sleep.For(ctx, pause)
	}
}

// Status returns the status of each sink, and of each source that this process reads, by channel ("namespace/name").
func (rt *Runtime) Status() map[string]stream.Status {
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	all := make(map[string]stream.Status, len(rt.clients))
	for uid, c := range rt.clients {
		s := rt.Tables.Current().Step(uid)
		if s == nil {
			continue
		}
		status, shown := c.report.status()
		if err := s.Full(); err != nil {
			status.Problem, shown = problemOf(err, stream.FlowNotReady), true
		}
		if shown {
			all[s.Channel.LogName()] = status
		}
	}
	return all
}

// Stop closes all clients, and waits for them.
func (rt *Runtime) Stop() {
	rt.mu.Lock()
	for _, c := range rt.clients {
		c.stop()
	}
	rt.clients = nil
	rt.mu.Unlock()
	rt.running.Wait()
}
