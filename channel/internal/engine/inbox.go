package engine

import (
	"context"
	"errors"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Inbox is an extra log of a subscription that is read by a subsystem, such as joins, and not by the engine. The subsystem decides which
// tasks to start. The engine discovers, starts and pauses an Inbox like the subscription's other side logs.
type Inbox struct{ r *runner }

// startInbox starts the reader of the subscription's inbox, unless it is already running. eng.mu must be held.
func (r *runner) startInbox() {
	if r.sides[sidelog.JoinInbox] != nil || r.eng.closed || r.suspended.Load() || r.eng.Sides.IsShut() {
		return
	}
	side := r.eng.newRunner(r.uid, r.log, r.namespace, r.eng.Window)
	side.source, side.sideLog, side.inbox = backend.SideLog(r.log, r.uid, sidelog.JoinInbox), true, true
	if r.sides == nil {
		r.sides = make(map[string]*runner)
	}
	r.sides[sidelog.JoinInbox] = side
	r.eng.running.Go(func() {
		defer side.stop()
		r.eng.hooks.ReadInbox(Inbox{side})
	})
}

// HasInbox reports whether this process reads a subscription's join inbox. The answer is unknown until the side logs have been listed.
func (eng *Engine) HasInbox(uid string) (has, unknown bool) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	r := eng.runners[uid]
	return r != nil && r.sides[sidelog.JoinInbox] != nil, r != nil && !r.sidesFound
}

// Name returns the name of the side log.
func (in Inbox) Name() string { return in.r.source }

// Read subscribes to the inbox and passes the subscription to the given function. It resubscribes after each error until the runner stops.
// It does not log ErrNotOurs, which only means that another process is the leader.
func (in Inbox) Read(read func(context.Context, backend.Subscription) error) {
	r := in.r
	subscribed := func() (err error) {
		// Fetch one record more than may be in flight, so that the reader can tell when records are queuing up.
		if r.sub, err = r.eng.Backend.Subscribe(r.fetch, r.source, r.uid, backend.Options{Window: cap(r.slots) + 1, Buffer: fetchBuffer}); err != nil {
			return err
		}
		defer r.sub.Close()
		return read(r.fetch, r.sub)
	}
	for r.fetch.Err() == nil {
		switch err := r.contained(subscribed); {
		case r.fetch.Err() != nil:
		case errors.Is(err, ErrNotOurs):
			sleep.For(r.fetch, subscribePause)
		case errors.Is(err, backend.ErrNotFound):
			r.leave()
		default:
			r.failed(err)
		}
	}
}

// Serve runs the given loops concurrently, and waits for them and for the tasks that they start. When a loop returns or panics,
// Serve calls end(), which must cancel ctx.
func (in Inbox) Serve(ctx context.Context, end context.CancelCauseFunc, loops ...func() error) {
	in.r.backoff.Reset()
	in.r.session = ctx
	var all sync.WaitGroup
	for _, loop := range loops {
		all.Go(func() { end(in.r.contained(loop)) })
	}
	all.Wait()
	in.r.tasks.Wait()
}

// Job is a task that a subsystem wants to start.
type Job struct {
	Record *backend.Delivery
	// Detour is optional work to do before the step is called. If it implements Lease, the task works on stored state, such as a join's
	// events, and has nothing to ack. Record is then a dummy, used only to derive deduplication keys.
	Detour Detour
	// Settle, if set, is called instead of Ack, and retried until it succeeds. Set it if Record did not come from the inbox.
	Settle func(context.Context) error
	// Permit is set if the task is started because a per-key limit now allows its call.
	Permit Permit
	// Admitted is called just before the task begins, and Done at its end. Both may be nil.
	Admitted, Done func()
}

// Start waits for a free in-flight slot and for memory, and then starts the job's task.
func (in Inbox) Start(job *Job) error {
	r := in.r
	first := input{sub: r.sub, rec: job.Record, job: job, charged: int64(job.Record.Size() + recordOverhead)}
	if lease, is := job.Detour.(Lease); is {
		first.sub, first.lease = noRecord{}, lease
	} else if job.Settle != nil {
		first.sub = noRecord{}
	}
	if err := r.admit(); err != nil {
		return err
	}
	if err := r.charge(first.charged); err != nil {
		<-r.slots
		return err
	}
	if job.Admitted != nil {
		job.Admitted()
	}
	r.take(r.newTask(first))
	return nil
}

// IsFull reports whether all in-flight slots are taken, so that Start would block.
func (in Inbox) IsFull() bool { return in.r.isFull() }

// IsStuck reports whether Start may block for a long time, because many tasks are waiting for a sink or for the backend.
func (in Inbox) IsStuck() bool { return in.r.tooManyStuck() }

// noRecord is the stub subscription of a task that has no record to ack.
type noRecord struct{ backend.Subscription }

func (noRecord) Ack(*backend.Delivery) error { return nil }
