package streams

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

const (
	commitInterval = 100 * time.Millisecond
	// drainTimeout is how long a source that stops may take to store the records in its window, and then again to commit them.
	drainTimeout = 3 * time.Second
	// maxIdleHold is how long a paused source keeps fetched records. Its flow may need that memory to catch up.
	maxIdleHold = 5 * time.Second
	// pausedCheckInterval is how often each process asks for the lag of a paused source, which has no leader.
	pausedCheckInterval = 15 * time.Second
	rivalShownFor       = time.Minute
)

// rival remembers that another program has read as the source's group. A JetStream client cannot be seen between its requests.
type rival struct {
	problem error
	seen    time.Time
}

// reading is the use of one Reader, within one term of leadership.
type reading struct {
	*Deps
	*client
	leads  func() bool
	access *access
	reader driver.Reader
	gate   *gate
	window *window
}

// read reads a source until something ends the reading, and returns the cause.
func (rt *Runtime) read(ctx context.Context, c *client) error {
	if rt.isPaused(c) {
		return rt.watchLag(ctx, c)
	}
	return rt.Engine.Lead(c.UID, func(fetching, working context.Context, leads func() bool) error {
		ctx, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		defer context.AfterFunc(fetching, func() { stop(engine.ErrNotOurs) })()
		c.report.show()
		r := &reading{Deps: &rt.Deps, client: c, leads: leads, gate: &gate{Deps: &rt.Deps, uid: c.UID, report: c.report}}
		err := r.open(ctx)
		if err == nil {
			defer r.reader.Close()
			err = r.check(ctx)
		}
		if err == nil {
			r.run(ctx, working, stop)
			if cause := context.Cause(ctx); c.Source.IsNATS() && problemOf(cause, "").Reason == stream.GroupInUse {
				c.rival = rival{cause, time.Now()}
			}
		}
		return cmp.Or(context.Cause(ctx), err)
	})
}

func (rt *Runtime) isPaused(c *client) bool {
	s := rt.Tables.Current().Step(c.UID)
	return s != nil && s.Paused
}

// watchLag reports a source's lag until it is resumed. It reports no problem, because users pause a source to work on its servers.
func (rt *Runtime) watchLag(ctx context.Context, c *client) error {
	defer c.report.hide()
	for asked := (time.Time{}); sleep.For(ctx, leaderPoll) && rt.isPaused(c); {
		if time.Since(asked) >= pausedCheckInterval {
			c.report.showOnly(rt.lagOf(ctx, c))
			asked = time.Now()
		}
	}
	return errReopen
}

// lagOf returns nil if the lag is unknown.
func (rt *Runtime) lagOf(ctx context.Context, c *client) *int64 {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if a, err := rt.grant(ctx, &c.Source.Endpoint, c.report.logger); err == nil {
		if lag, err := a.driver.Lag(ctx, c.Source, a.Access); err == nil {
			return &lag
		}
	}
	return nil
}

func (r *reading) open(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if r.access, err = r.grant(ctx, &r.Source.Endpoint, r.report.logger); err == nil {
		spec := r.specToOpen(ctx)
		r.access.TopicIDs = r.start.topicIDs
		r.reader, err = r.access.driver.OpenReader(ctx, spec, r.access.Access)
	}
	if problemOf(err, "").Reason == stream.TopicNotFound {
		r.noteStart(ctx, nil) // all records of the topic will be newer than the source
	}
	return err
}

// run reads until ctx ends. It then stores and commits the records in the window, so that an orderly stop repeats no record.
func (r *reading) run(ctx, working context.Context, stop context.CancelCauseFunc) {
	storing, abort := context.WithCancel(working)
	defer abort()
	r.window = newWindow(r.Budget, func(record *driver.Record) bool {
		err := r.store(storing, record)
		if err != nil {
			abort() // a term can resume, and the key's next record must not overtake this record
			stop(engine.ErrNotOurs)
		}
		return err == nil
	})
	var tending sync.WaitGroup
	tending.Go(func() { stop(panics.Contain(r.report.logger, func() error { return r.tend(ctx) })) })
	stop(panics.Contain(r.report.logger, func() error { return r.fetch(ctx) }))

	defer time.AfterFunc(drainTimeout, abort).Stop()
	r.window.working.Wait()
	tending.Wait()
	if r.leads() {
		last, cancel := context.WithTimeout(working, drainTimeout)
		defer cancel()
		if err := r.window.commit(last, r.reader); err != nil {
			r.report.logger.Warn("a source could not commit its last records, and will read them again", "error", err)
		}
	}
}

func (r *reading) fetch(ctx context.Context) error {
	if err := r.gate.await(ctx, r.window, 0); err != nil {
		return err
	}
	for {
		batch, err := r.reader.Read(ctx)
		if err != nil {
			return err
		}
		for _, record := range batch.Records {
			if err := r.gate.await(ctx, r.window, maxIdleHold); err != nil {
				return err
			}
			r.gate.pass(record.Event)
			if err := r.window.add(ctx, batch.Partition, record.Offset+1, &record); err != nil {
				return err
			}
		}
		if err := r.window.add(ctx, batch.Partition, batch.Next, nil); err != nil {
			return err
		}
	}
}

// tend commits and checks. After a commit it checks sooner, so that the lag that users see is fresh.
func (r *reading) tend(ctx context.Context) (err error) {
	tick := time.NewTicker(leaderPoll)
	defer tick.Stop()
	for due := time.Now().Add(checkInterval); err == nil; {
		advanced := false
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-r.window.advanced:
			advanced = sleep.For(ctx, commitInterval)
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !r.leads():
			return engine.ErrNotOurs // a former leader's commit would move the group back
		case advanced:
			due, err = time.Time{}, r.window.commit(ctx, r.reader)
		case time.Now().Before(due):
		case r.access.isOutdated(ctx):
			return errReopen
		default:
			due, err = time.Now().Add(checkInterval), r.check(ctx)
		}
	}
	return err
}

func (r *reading) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	p, err := r.reader.Check(ctx)
	if r.noteStart(ctx, p.TopicIDs); err != nil {
		return err
	}
	if time.Since(r.rival.seen) < rivalShownFor {
		p.Stopped = r.rival.problem
	}
	if r.report.expired.Add(p.Expired); p.Expired > 0 {
		r.report.logger.Error("the server deleted records before the source read them: raise its retention, or let the flow catch up", "records", p.Expired)
	}
	r.gate.setSubjects(p.Subjects)
	r.report.checked(&p.Lag, cmp.Or(p.Stopped, r.gate.routeIn(r.Tables.Current()).refusal))
	return nil
}
