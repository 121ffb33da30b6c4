package waits

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// The step that owns a join has two side logs, an inbox and a journal. Only the leader of the inbox's consumer group opens the journal:
//
//	a task in another process --> inbox --> a task in the leader --+--> journal
//	a task in the leader ------------------------------------------'
//
// The inbox is named <log>//<uid>/join-ordered, and the journal <log>//<uid>/join-parts-ordered.
//
// The engine discovers, consumes and pauses the inbox like any other side log. So existing waits still end after an edit removes the
// step's join.
const (
	// joinTick is how often the leader checks its leadership and the deadlines.
	joinTick = 250 * time.Millisecond
	// joinTrim is how often the leader trims consumed records from the journal.
	joinTrim = 5 * time.Second
	// joinMaxPoll is the longest interval between polls for journal records written by other processes. See JoinStatus.Refresh.
	joinMaxPoll = time.Minute
	// joinQuiet is how long the inbox must be idle before it is considered empty.
	joinQuiet = time.Second
	// joinMoving is the pause before a process tries to lead again while the side logs move to another backend.
	joinMoving = time.Second
)

// term holds the state of one period during which this process leads a join.
type term struct {
	*join.Journal
	co       *Coordinator
	inbox    Inbox
	log, uid string // the log name and subscription UID of the step that owns the join
	sub      backend.Subscription
	leader   backend.Leader
	number   uint64
	lapsed   atomic.Bool     // see holds
	ctx      context.Context // ends with the term

	reached      atomic.Pointer[inboxPosition]
	firstAnswers sync.Map // Subject of each link's first unprocessed answer; see queueAnswer
	unsorted     sync.Map // start time of each inbox record in progress; see awaitEarlierSignals
	unstored     sync.Map // the set of join keys for which storing a part has failed; see releasePayloads
	deadRuns     deadRuns
	grants       grants
	misplaced    atomic.Bool // a part arrived with an outdated key, and followEdits must move it
}

// inboxPosition says how far the leader has read the inbox.
type inboxPosition struct {
	stored time.Time // timestamp of the last record received
	begun  time.Time // when the last record's task started; zero while it waits for a slot
}

// horizon returns the time to compare deadlines with, normally now. But a wait must not time out if its event arrived in time and is still
// unread in the inbox. So while the inbox has a backlog, horizon returns the timestamp of the last record read.
func (j *term) horizon(now time.Time) time.Time {
	if p := j.reached.Load(); p.stored.Before(now) && (p.begun.IsZero() || now.Sub(p.begun) < joinQuiet) {
		return p.stored
	}
	return now
}

// holds reports whether this process has led the join without interruption. Once false, it stays false, even if the backend gives the
// leadership back. Tasks may have abandoned records during the gap, and the process must resubscribe to get those redelivered.
func (j *term) holds() bool {
	if term, _ := j.leader.Term(); term != j.number {
		j.lapsed.Store(true)
	}
	return !j.lapsed.Load() && j.ctx.Err() == nil
}

// terms tracks the joins that this process leads. A term is one period of leading one join.
type terms struct {
	open     sync.Map // UID of the join's step -> *term
	ended    sync.Map // UID of the join's step -> time.Time at which this process stopped leading
	capacity join.Room
}

// led returns the leader's state for the join at step uid, or nil if this process does not lead that join.
func (all *terms) led(uid string) *term {
	v, _ := all.open.Load(uid)
	if j, ok := v.(*term); ok && j.holds() {
		return j
	}
	return nil
}

// lastLed returns when this process last led the join of the step uid, or the zero time if it never did.
func (all *terms) lastLed(uid string) time.Time {
	if _, open := all.open.Load(uid); open {
		return time.Now()
	}
	v, _ := all.ended.Load(uid)
	ended, _ := v.(time.Time)
	return ended
}

// Inbox consumes a join's inbox log. See engine.Inbox for the methods.
type Inbox interface {
	Name() string
	Read(func(context.Context, backend.Subscription) error)
	Serve(ctx context.Context, end context.CancelCauseFunc, loops ...func() error)
	Start(*engine.Job) error
	IsFull() bool
	IsStuck() bool
}

// Lead runs the inbox's join whenever the backend elects this process as leader. It returns when the inbox's runner stops.
func (co *Coordinator) Lead(inbox Inbox) {
	log, uid, _, _ := backend.ParseSideLog(inbox.Name())
	defer co.terms.ended.Delete(uid)
	inbox.Read(func(ctx context.Context, sub backend.Subscription) error {
		err := (&term{co: co, inbox: inbox, log: log, uid: uid, sub: sub}).lead(ctx)
		if errors.Is(err, join.ErrMoved) {
			return engine.ErrNotOurs
		}
		return err
	})
}

// lead waits until this process is the join's leader, runs the join, and returns the reason why it stopped leading.
func (j *term) lead(ctx context.Context) error {
	namespace, _, _ := strings.Cut(j.log, "/")
	var ok bool
	if j.leader, ok = j.sub.(backend.Leader); !ok {
		return errors.New("join: the backend does not tell which process leads a log")
	}
	first, err := j.await(ctx)
	if err == nil {
		j.Journal, err = join.Open(ctx, join.Config{
			Backend: j.co.Backend, Log: backend.SideLog(j.log, j.uid, sidelog.JoinJournal), Append: j.append, Renew: j.renew,
			Room: &j.co.terms.capacity, Namespace: namespace, Budget: j.co.Budget.Total, Memo: j.memo(namespace),
			Found: func(p *join.Part) { j.enqueue(p, true) },
		})
	}
	if errors.Is(err, engine.ErrNotOurs) || errors.Is(err, join.ErrMoved) {
		sleep.For(ctx, joinMoving) // give the subscription time to move the inbox to the new backend
	}
	if err != nil {
		return err
	}
	defer j.Close()
	defer j.closeQueues()
	if err := j.openQueues(ctx); err != nil {
		return err
	}
	j.reached.Store(&inboxPosition{begun: time.Now()})
	var end context.CancelCauseFunc
	j.ctx, end = context.WithCancelCause(ctx)
	j.co.terms.open.Store(j.uid, j)
	j.inbox.Serve(j.ctx, end, func() error { return j.receive(first) }, j.watch, j.trim, j.followEdits, j.endCancelledWaits, j.endUnjoined, j.wakeGranted, j.resign)
	return context.Cause(j.ctx)
}

// resign waits until this process stops leading the join, and records that at once. Running tasks may take much longer to end.
func (j *term) resign() error {
	<-j.ctx.Done()
	j.co.terms.ended.Store(j.uid, time.Now())
	j.co.terms.open.CompareAndDelete(j.uid, j)
	return engine.ErrNotOurs
}

// await blocks until this process is leader. If it received an inbox record while waiting, it returns that record.
func (j *term) await(fetching context.Context) (rec *backend.Delivery, err error) {
	backoff := sleep.Backoff{First: time.Millisecond, Max: joinTick}
	for {
		if j.number, _ = j.leader.Term(); j.number != 0 {
			return rec, nil
		}
		if rec != nil {
			// A process that is not the leader gets a record only while the inbox moves to another backend. Leave it for redelivery.
			return nil, engine.ErrNotOurs
		}
		ctx, cancel := context.WithTimeout(fetching, backoff.Next())
		rec, err = j.sub.Receive(ctx)
		over := ctx.Err() != nil
		if cancel(); err != nil && (!over || fetching.Err() != nil) {
			return nil, err
		}
	}
}

// receive reads the inbox and starts a task for each record. rec is a record that was already received, or nil.
func (j *term) receive(rec *backend.Delivery) (err error) {
	for ; ; rec = nil {
		if rec == nil {
			// Do not reserve a task slot while blocked in Receive, because the tasks that end expired waits need the slots too.
			if rec, err = j.sub.Receive(j.ctx); err != nil {
				return err
			}
		}
		stored := rec.Stored
		j.queueAnswer(rec)
		j.reached.Store(&inboxPosition{stored: stored})
		job := &engine.Job{Record: rec, Detour: inboxRecord(j.uid)}
		if p, _ := join.PartOf(&rec.Record); p.Role == join.LimitedRole {
			job.Detour = nil // the event only waits for a limit, so deliver it normally: it may get a permit at once
		} else if host, _ := j.host(); host != nil && host.Workflow != nil {
			// A task that wakes a run first waits for the records in j.unsorted. Add this record only once its own task has a slot.
			// Otherwise all slots could be taken by tasks that wait for it, and it could never start.
			job.Admitted = func() { j.unsorted.Store(job.Record, time.Now()) }
			job.Done = func() { j.unsorted.Delete(job.Record) }
		}
		if err := j.inbox.Start(job); err != nil {
			return err
		}
		j.reached.Store(&inboxPosition{stored: stored, begun: time.Now()})
	}
}

// watch ends the waits that are due. It returns when this process stops leading the join.
func (j *term) watch() error {
	tick := time.NewTicker(joinTick)
	defer tick.Stop()
	polls, nextPoll := sleep.Backoff{First: time.Second, Max: joinMaxPoll}, time.Now()
	for j.holds() {
		select {
		case <-tick.C:
		case <-j.Due():
		case <-j.ctx.Done():
			return engine.ErrNotOurs
		}
		j.followLimit()
		now := time.Now()
		if now.After(nextPoll) {
			nextPoll = now.Add(polls.Next())
		} else if !j.Behind() {
			continue
		}
		switch err := j.CatchUp(j.ctx); {
		case errors.Is(err, join.ErrMoved):
			return err
		case err != nil:
			continue // the backend is unavailable, so the parts keep waiting
		}
		if err := j.endDue(now); err != nil {
			return err
		}
	}
	return engine.ErrNotOurs
}

// endDue starts a task for each wait that is due by the given time, as long as the inbox has free task slots.
func (j *term) endDue(by time.Time) error {
	for j.holds() && time.Since(by) < joinTrim {
		if j.inbox.IsFull() {
			if !sleep.For(j.ctx, time.Millisecond) || j.inbox.IsStuck() {
				return nil
			}
			continue
		}
		c := j.Next(j.horizon(by))
		if c == nil {
			return nil
		}
		var err error
		if id, is := c.LimitedEvent(); is {
			err = j.startLimited(c, grant{Ref: limits.Ref{Key: c.Key, ID: id}})
		} else {
			err = j.inbox.Start(j.jobFor(&lease{Claim: c, term: j, due: true}, by))
		}
		if err != nil {
			return err // no need to release c: the error makes this process stop leading, which closes the journal
		}
	}
	return nil
}

// jobFor returns a job that ends a wait without an incoming record, for example on a timeout. The job gets a placeholder record, because a
// task derives the IDs of its output from its input record.
func (j *term) jobFor(l *lease, due time.Time) *engine.Job {
	stand := &event.Event{SpecVersion: "1.0", ID: l.Key.String(), Source: j.inbox.Name(), Type: join.Type}
	rec := &backend.Delivery{Record: event.ToRecord(stand), Incarnation: backend.Incarnation(j.co.Nonces.Next()), Stored: due}
	return &engine.Job{Record: rec, Detour: l}
}

// trim periodically removes consumed records from the journal, for as long as this process leads the join.
func (j *term) trim() error {
	for failed := false; sleep.For(j.ctx, joinTrim); {
		linger := join.Linger
		if s := j.co.Tables.Current().Step(j.uid); s != nil && s.Channel.Draining {
			linger = 0 // trim at once, because a draining channel cannot be removed until its side logs are empty
		}
		err := j.Trim(j.ctx, linger)
		if err != nil && !failed && j.ctx.Err() == nil {
			j.co.Logger.Warn("cannot remove parts of a join that have gone on; trying again", "log", j.Log, "error", err)
		}
		failed = err != nil
	}
	return engine.ErrNotOurs
}

// host returns the step that owns the join's side logs.
func (j *term) host() (*flow.Step, error) {
	if s := j.co.Tables.Current().Step(j.uid); s != nil {
		return s, nil
	}
	return nil, backend.ErrNotFound
}

func (j *term) append(ctx context.Context, r *backend.Record) error {
	s, err := j.host()
	if err != nil {
		// The flow was removed, but write r anyway. It may mark events as already joined. Without it, they would be joined a second time if
		// the flow is restored.
		return j.co.Backend.Publish(ctx, backend.SideLog(j.log, j.uid, sidelog.JoinJournal), r)
	}
	return j.co.Sides.Publish(ctx, s, sidelog.JoinJournal, r)
}

// renew returns a fresh copy of a waiting part's record. It renews the payloads too, so that they are not deleted as too old.
func (j *term) renew(ctx context.Context, r *backend.Record) (*backend.Record, error) {
	s, err := j.host()
	if err != nil {
		return nil, err
	}
	again := *r
	again.Dedup = ""
	piece, err := j.co.pieceOf(r, j.log)
	if err != nil {
		return &again, nil // an undecodable record has no payload to renew
	}
	renewed, err := j.co.Codec.Encode(ctx, s.Channel, piece.Event, flow.Steps(piece.Branches).AppendTo(piece.Headers())...)
	if errors.Is(err, event.ErrPayloadGone) {
		return &again, nil // keep the record without its payload; the joined event will report the part as lost
	}
	if renewed.Key = ""; piece.Role == join.LimitedRole { // copy the headers that Encode omits, which hold the event's failed attempts
		for _, h := range r.Header {
			if !slices.ContainsFunc(renewed.Header, func(has backend.Header) bool { return has.Name == h.Name }) {
				renewed.Header = append(renewed.Header, h)
			}
		}
	}
	return &renewed, err
}

// memo returns the payload store object in which the join remembers its finished waits, or nil if there is no store.
func (j *term) memo(namespace string) join.Memo {
	if j.co.Claims == nil {
		return nil
	}
	return noteMemo{j.co.Claims.Room(), namespace, "joined-" + join.KeyOf(j.inbox.Name()).String()}
}

// noteMemo implements join.Memo with a note (a small object in the payload store).
type noteMemo struct {
	store           *claimcheck.Checkroom
	namespace, name string
}

func (m noteMemo) Put(ctx context.Context, text []byte) error {
	return m.store.PutNote(ctx, m.namespace, m.name, text)
}

func (m noteMemo) Get(ctx context.Context) ([]byte, error) {
	return m.store.Note(ctx, m.namespace, m.name)
}
