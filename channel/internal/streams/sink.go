package streams

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

const (
	// maxInlineBytes limits the data that a sink reads back from the payload store. Servers take 1 MiB by default.
	maxInlineBytes = 32 << 20
	// sinkCheckInterval is how often a sink that works asks its servers.
	sinkCheckInterval = 30 * time.Second
	// A failed write is retried within forgetWriteAfter, unless its event was cancelled or has gone to another process.
	forgetWriteAfter = 2 * time.Minute
)

// output lends a sink's Writer to the tasks.
type output struct {
	address string

	mu       sync.RWMutex  // held for reading during a write
	writer   driver.Writer // nil while there is none
	failedAt atomic.Int64  // of the last failed write, in Unix seconds
}

func (o *output) set(w driver.Writer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writer = w
}

// offerWriter opens a sink's Writer, and keeps it open until ctx ends or its access is outdated.
func (rt *Runtime) offerWriter(ctx context.Context, c *client) error {
	c.report.show()
	opening, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	a, err := rt.grant(opening, &c.Sink.Endpoint, c.report.logger)
	if err != nil {
		return err
	}
	w, err := a.driver.OpenWriter(opening, c.Sink, a.Access)
	if err != nil {
		return err
	}
	defer w.Close()
	c.output.set(w)
	defer c.output.set(nil)
	var checked time.Time
	for ok := true; ok; ok = sleep.For(ctx, checkInterval) && !a.isOutdated(ctx) {
		if err != nil || time.Since(checked) >= sinkCheckInterval {
			checking, cancel := context.WithTimeout(ctx, requestTimeout)
			checked, err = time.Now(), w.Check(checking)
			cancel()
		}
		if time.Since(time.Unix(c.output.failedAt.Load(), 0)) > forgetWriteAfter {
			c.report.write.Store(nil)
		}
		if ctx.Err() == nil {
			c.report.checked(nil, err)
		}
	}
	return errReopen
}

// Write implements the step kind flow.WritesStream. An event waits through any outage, as it would for the backend. It becomes a dead
// letter only if it can never be written.
func (rt *Runtime) Write(t Task, memory Memory, reporter Reporter, s *flow.Step) engine.Outcome {
	rt.mu.RLock()
	c := rt.clients[s.UID]
	rt.mu.RUnlock()
	if c == nil || c.output == nil { // Follow has yet to see the table
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	c.output.mu.RLock()
	defer c.output.mu.RUnlock()
	if c.output.writer == nil {
		return engine.Outcome{Verdict: engine.BackendAway}
	}
	attempt, run := reporter.Begin(s, c.output.address, "", "", t.At().Pauses+1), flow.RunOf(t.At().Event)
	defer attempt.End(nil)
	attempt.Called().Store(time.Now().UnixNano())
	err := rt.write(t.Context(), memory, c.output.writer, attempt.Hop().Event, run.Key(s.IdentityFor(run.Way)))
	switch {
	case err == nil:
		c.report.records.Add(1)
		c.report.write.Store(nil)
		attempt.End(&egress.Result{Status: http.StatusAccepted})
		return engine.AnsweredWith(nil)
	case t.Context().Err() != nil:
		return engine.EndAs(flow.GivenBack)
	case errors.Is(err, driver.ErrRejected), errors.Is(err, event.ErrPayloadGone):
		c.report.write.Store(nil)
		return failForGood(attempt, err)
	}
	if attempt.End(&egress.Result{Err: err}); errors.Is(err, event.ErrPayloadUnavailable) {
		return engine.Outcome{Verdict: engine.StoreAway}
	}
	c.output.failedAt.Store(time.Now().Unix())
	c.report.write.Store(new(problemOf(err, stream.Unreachable)))
	return engine.Outcome{Verdict: engine.BackendAway}
}

// addressOf names a topic, stream or subject in hops. It is a URL, because history takes any other destination for one of our logs.
func addressOf(e *stream.Endpoint, name string) string {
	u := url.URL{Scheme: "kafka", Host: cmp.Or(e.Servers()...), Path: name}
	if e.IsNATS() {
		u.Scheme = "nats"
	}
	return u.String()
}

func failForGood(attempt engine.Attempt, why error) engine.Outcome {
	o := engine.RefusedAt("", 0, why)
	attempt.Hop().Final = true
	attempt.End(&o.Failure.Result)
	return o
}

func (rt *Runtime) write(ctx context.Context, memory Memory, w driver.Writer, e *event.Event, key string) (err error) {
	if size := e.Size(); e.Payload != nil {
		if size > maxInlineBytes {
			return fmt.Errorf("%w: it has %d bytes, and a sink writes at most %d", driver.ErrRejected, size, maxInlineBytes)
		}
		if err := memory.Grow(size); err != nil {
			return fmt.Errorf("%w: wait for memory: %w", event.ErrPayloadUnavailable, err)
		}
		defer rt.Budget.Release(size)
		if e, err = inline(ctx, e); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return w.Write(ctx, e, key)
}

// inline returns e with its data in memory.
func inline(ctx context.Context, e *event.Event) (*event.Event, error) {
	from, err := e.Payload.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	data := bytes.NewBuffer(make([]byte, 0, e.Size()+bytes.MinRead))
	_, err = io.Copy(data, from) // read to the end, where the store verifies the data
	whole := *e
	whole.Data, whole.Payload = data.Bytes(), nil
	return &whole, err
}
