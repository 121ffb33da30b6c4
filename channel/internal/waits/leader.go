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

// A join has two side logs at its host. The process that leads the group of the inbox has the journal open:
//
//	another process --> <log>//<uid>/join-ordered --> a task of the leader --.
//	a task of the leader ----------------------------------------------------+--> <log>//<uid>/join-parts-ordered
//
// The runner of the inbox is found, started and paused like any side log's runner. So waiting parts
// still end after their join has left the table. The tasks' side is in joining.go.
const (
	// joinTick is how often the leader looks at its term and at the deadlines.
	joinTick = 250 * time.Millisecond
	// joinTrim is how often it settles records of the journal.
	joinTrim = 5 * time.Second
	// joinLook is the longest time after which it looks for records that others have put into the journal: see Refresh.
	joinLook = time.Minute
	// joinQuiet is how long no record has to come for the inbox to count as empty.
	joinQuiet = time.Second
	// joinMoving is the pause before a process tries to lead again while the side logs move to another backend.
	joinMoving = time.Second
)

// term is the time in which this process leads a join.
type term struct {
	*join.Journal
	co       *Coordinator
	inbox    Inbox
	log, uid string // of the host
	sub      backend.Subscription
	leader   backend.Leader
	number   uint64
	ctx      context.Context // ends with the term

	reached      atomic.Pointer[inboxPosition]
	firstAnswers sync.Map // see queueAnswer
	unsorted     sync.Map // see awaitEarlierSignals
	unstored     sync.Map // keys with a part whose write has failed: see releasePayloads
	deadRuns     deadRuns
	grants       grants
	misplaced    atomic.Bool // a part has come that followEdits has to move
}

// inboxPosition says how far the leader has read the inbox.
type inboxPosition struct {
	stored time.Time // of the last record received
	begun  time.Time // when that record got its task; zero while it waits for room
}

// horizon returns the time up to which waits may end: a part that was stored before its deadline counts, however
// long it has been in the inbox.
func (j *term) horizon(now time.Time) time.Time {
	if p := j.reached.Load(); p.stored.Before(now) && (p.begun.IsZero() || now.Sub(p.begun) < joinQuiet) {
		return p.stored
	}
	return now
}

func (j *term) holds() bool {
	term, _ := j.leader.Term()
	return term == j.number && j.ctx.Err() == nil
}

// terms holds the terms of the joins that this process leads.
type terms struct {
	open     sync.Map // *term, by the UID of the host
	ended    sync.Map // when the last term ended, a time.Time by the UID of the host
	capacity join.Room
}

// led returns the term of a join, nil unless this process leads it.
func (all *terms) led(uid string) *term {
	v, _ := all.open.Load(uid)
	if j, ok := v.(*term); ok && j.holds() {
		return j
	}
	return nil
}

// lastLed returns when this process last had the journal of a join open; the zero time if it never had.
func (all *terms) lastLed(uid string) time.Time {
	if _, open := all.open.Load(uid); open {
		return time.Now()
	}
	v, _ := all.ended.Load(uid)
	ended, _ := v.(time.Time)
	return ended
}

// Inbox is the runner of an inbox: see the engine's type of this name.
type Inbox interface {
	Name() string
	Read(func(context.Context, backend.Subscription) error)
	Serve(ctx context.Context, end context.CancelCauseFunc, loops ...func() error)
	Start(*engine.Job) error
	IsFull() bool
	IsStuck() bool
}

// Lead leads the join of an inbox whenever the backend lets this process, until its runner is stopped.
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

// lead waits for the term, and returns why that has ended.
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
		sleep.For(ctx, joinMoving) // the subscription carries the inbox over meanwhile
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

// resign notes the end of the term as soon as it comes: its tasks may take much longer.
func (j *term) resign() error {
	<-j.ctx.Done()
	j.co.terms.ended.Store(j.uid, time.Now())
	j.co.terms.open.CompareAndDelete(j.uid, j)
	return engine.ErrNotOurs
}

// await waits until this process leads. It returns the first record of the inbox if that has come meanwhile.
func (j *term) await(fetching context.Context) (rec *backend.Delivery, err error) {
	backoff := sleep.Backoff{First: time.Millisecond, Max: joinTick}
	for {
		if j.number, _ = j.leader.Term(); j.number != 0 {
			return rec, nil
		}
		if rec != nil {
			return nil, engine.ErrNotOurs // the inbox is on two backends; the record has to go back
		}
		ctx, cancel := context.WithTimeout(fetching, backoff.Next())
		rec, err = j.sub.Receive(ctx)
		over := ctx.Err() != nil
		if cancel(); err != nil && (!over || fetching.Err() != nil) {
			return nil, err
		}
	}
}

// receive starts a task for rec, unless that is nil, and for each further record of the inbox.
func (j *term) receive(rec *backend.Delivery) (err error) {
	for ; ; rec = nil {
		if rec == nil {
			// It takes no slot in the window while it waits: the deadlines need slots, too.
			if rec, err = j.sub.Receive(j.ctx); err != nil {
				return err
			}
		}
		stored := rec.Stored
		j.queueAnswer(rec)
		j.reached.Store(&inboxPosition{stored: stored})
		job := &engine.Job{Record: rec, Detour: inboxRecord(j.uid)}
		if p, _ := join.PartOf(&rec.Record); p.Role == join.LimitedRole {
			job.Detour = nil // it may not have to wait
		} else if host, _ := j.host(); host != nil && host.Workflow != nil {
			// It counts as unsorted only once it has a task: else the tasks that fill the window would wait for it.
			job.Admitted = func() { j.unsorted.Store(job.Record, time.Now()) }
			job.Done = func() { j.unsorted.Delete(job.Record) }
		}
		if err := j.inbox.Start(job); err != nil {
			return err
		}
		j.reached.Store(&inboxPosition{stored: stored, begun: time.Now()})
	}
}

// watch ends the waits that are due, and returns when the term is over.
func (j *term) watch() error {
	tick := time.NewTicker(joinTick)
	defer tick.Stop()
	looks, nextLook := sleep.Backoff{First: time.Second, Max: joinLook}, time.Now()
	for j.holds() {
		select {
		case <-tick.C:
		case <-j.Due():
		case <-j.ctx.Done():
			return engine.ErrNotOurs
		}
		j.followLimit()
		now := time.Now()
		if now.After(nextLook) {
			nextLook = now.Add(looks.Next())
		} else if !j.Behind() {
			continue
		}
		switch err := j.CatchUp(j.ctx); {
		case errors.Is(err, join.ErrMoved):
			return err
		case err != nil:
			continue // the backend is away: parts wait on
		}
		if err := j.endDue(now); err != nil {
			return err
		}
	}
	return engine.ErrNotOurs
}

// endDue starts a task for each wait that was to end by a time, for as long as the window has room.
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
			return err // the lease ends with the term
		}
	}
	return nil
}

// jobFor returns the task that ends a wait. A wait has no record of its own. One stands in, for the names that records made from it get.
func (j *term) jobFor(l *lease, due time.Time) *engine.Job {
	stand := &event.Event{SpecVersion: "1.0", ID: l.Key.String(), Source: j.inbox.Name(), Type: join.Type}
	rec := &backend.Delivery{Record: event.ToRecord(stand), Incarnation: backend.Incarnation(j.co.Nonces.Next()), Stored: due}
	return &engine.Job{Record: rec, Detour: l}
}

// trim settles the journal's records until the term is over.
func (j *term) trim() error {
	for failed := false; sleep.For(j.ctx, joinTrim); {
		linger := join.Linger
		if s := j.co.Tables.Current().Step(j.uid); s != nil && s.Channel.Draining {
			linger = 0 // it is removed once its side logs are empty
		}
		err := j.Trim(j.ctx, linger)
		if err != nil && !failed && j.ctx.Err() == nil {
			j.co.Logger.Warn("cannot remove parts of a join that have gone on; trying again", "log", j.Log, "error", err)
		}
		failed = err != nil
	}
	return engine.ErrNotOurs
}

// host returns the step that has the side logs.
func (j *term) host() (*flow.Step, error) {
	if s := j.co.Tables.Current().Step(j.uid); s != nil {
		return s, nil
	}
	return nil, backend.ErrNotFound
}

func (j *term) append(ctx context.Context, r *backend.Record) error {
	s, err := j.host()
	if err != nil {
		// The journal may be held until its flow returns, and parts without their mark would wait again then.
		return j.co.Backend.Publish(ctx, backend.SideLog(j.log, j.uid, sidelog.JoinJournal), r)
	}
	return j.co.Sides.Publish(ctx, s, sidelog.JoinJournal, r)
}

// renew returns the record of a waiting part with its payloads renewed: the sweeper goes by the age of records.
func (j *term) renew(ctx context.Context, r *backend.Record) (*backend.Record, error) {
	s, err := j.host()
	if err != nil {
		return nil, err
	}
	again := *r
	again.Dedup = ""
	piece, err := j.co.pieceOf(r, j.log)
	if err != nil {
		return &again, nil // it has no payload
	}
	renewed, err := j.co.Codec.Encode(ctx, s.Channel, piece.Event, flow.Steps(piece.Branches).AppendTo(piece.Headers())...)
	if errors.Is(err, event.ErrPayloadGone) {
		return &again, nil // the joined event says so
	}
	if renewed.Key = ""; piece.Role == join.LimitedRole { // it keeps its attempts
		for _, h := range r.Header {
			if !slices.ContainsFunc(renewed.Header, func(has backend.Header) bool { return has.Name == h.Name }) {
				renewed.Header = append(renewed.Header, h)
			}
		}
	}
	return &renewed, err
}

// memo returns the memo of the join; nil if there is no payload store.
func (j *term) memo(namespace string) join.Memo {
	if j.co.Claims == nil {
		return nil
	}
	return noteMemo{j.co.Claims.Room(), namespace, "joined-" + join.KeyOf(j.inbox.Name()).String()}
}

// noteMemo is a join.Memo in a note of the payload store.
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
