package channel

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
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

// joinTerm is the time in which this process leads a join.
type joinTerm struct {
	*join.Journal
	r      *runner // of the inbox
	leader backend.Leader
	term   uint64
	ctx    context.Context // ends with the term

	reached      atomic.Pointer[inboxPosition]
	firstAnswers sync.Map    // see queueAnswer
	unsorted     sync.Map    // see awaitEarlierLetters
	misplaced    atomic.Bool // a part has come that followEdits has to move
}

// inboxPosition says how far the leader has read the inbox.
type inboxPosition struct {
	stored time.Time // of the last record received
	begun  time.Time // when that record got its task; zero while it waits for room
}

// horizon returns the time up to which waits may end: a part that was stored before its deadline counts, however
// long it has been in the inbox.
func (j *joinTerm) horizon(now time.Time) time.Time {
	if p := j.reached.Load(); p.stored.Before(now) && (p.begun.IsZero() || now.Sub(p.begun) < joinQuiet) {
		return p.stored
	}
	return now
}

func (j *joinTerm) holds() bool {
	term, _ := j.leader.Term()
	return term == j.term && j.ctx.Err() == nil
}

// joins holds the terms of the joins that this process leads.
type joins struct {
	terms sync.Map // *joinTerm, by the UID of the host
	ended sync.Map // when the last term ended, a time.Time by the UID of the host
	room  join.Room

	mu     sync.Mutex
	warned map[string]bool // by the UID of a step
	since  time.Time       // of warned
}

// mayWarn reports true once in ten minutes for each step.
func (all *joins) mayWarn(uid string) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	if time.Since(all.since) > 10*time.Minute {
		all.warned, all.since = make(map[string]bool), time.Now()
	}
	first := !all.warned[uid]
	all.warned[uid] = true
	return first
}

// led returns the term of a join, nil unless this process leads it.
func (all *joins) led(uid string) *joinTerm {
	v, _ := all.terms.Load(uid)
	if j, ok := v.(*joinTerm); ok && j.holds() {
		return j
	}
	return nil
}

// lastLed returns when this process last had the journal of a join open; the zero time if it never had.
func (all *joins) lastLed(uid string) time.Time {
	if _, open := all.terms.Load(uid); open {
		return time.Now()
	}
	v, _ := all.ended.Load(uid)
	ended, _ := v.(time.Time)
	return ended
}

// startJoin runs the inbox of the join that r hosts, unless it is run already. It is called with d.mu held.
func (r *runner) startJoin() {
	if r.sides[sidelog.JoinInbox] != nil || r.d.closed || r.suspended.Load() || r.d.sides.IsShut() {
		return
	}
	inbox := r.d.newRunner(r.uid, r.log, r.namespace, r.d.Window)
	inbox.source, inbox.sideLog, inbox.joins = backend.SideLog(r.log, r.uid, sidelog.JoinInbox), true, true
	if r.sides == nil {
		r.sides = make(map[string]*runner)
	}
	r.sides[sidelog.JoinInbox] = inbox
	r.d.running.Go(inbox.runJoin)
}

// runJoin leads the join whenever the backend lets this process, until the runner is stopped.
func (r *runner) runJoin() {
	defer r.stop()
	defer r.d.joins.ended.Delete(r.uid)
	for r.fetch.Err() == nil {
		switch err := r.contained(r.leadJoin); {
		case r.fetch.Err() != nil:
		case errors.Is(err, errNotOurs), errors.Is(err, join.ErrMoved):
			sleep.For(r.fetch, subscribePause)
		case errors.Is(err, backend.ErrNotFound):
			r.leave()
		default:
			r.failed(err)
		}
	}
}

// leadJoin waits for a term, and returns why that has ended.
func (r *runner) leadJoin() (err error) {
	// With one record more than the window takes, the leader sees that the inbox has a backlog.
	if r.sub, err = r.d.Backend.Subscribe(r.fetch, r.source, r.uid, backend.Options{Window: cap(r.slots) + 1, Buffer: fetchBuffer}); err != nil {
		return err
	}
	defer r.sub.Close()
	j := &joinTerm{r: r}
	var ok bool
	if j.leader, ok = r.sub.(backend.Leader); !ok {
		return errors.New("join: the backend does not tell which process leads a log")
	}
	first, err := j.await()
	if err == nil {
		j.Journal, err = join.Open(r.fetch, join.Config{
			Backend: r.d.Backend, Log: backend.SideLog(r.log, r.uid, sidelog.JoinJournal), Append: j.append, Renew: j.renew,
			Room: &r.d.joins.room, Namespace: r.namespace, Budget: r.d.Budget.Total, Memo: r.joinMemo(),
		})
	}
	if errors.Is(err, errNotOurs) || errors.Is(err, join.ErrMoved) {
		sleep.For(r.fetch, joinMoving) // the subscription carries the inbox over meanwhile
	}
	if err != nil {
		return err
	}
	defer j.Close()
	r.backoff.Reset()
	j.reached.Store(&inboxPosition{begun: time.Now()})
	var end context.CancelCauseFunc
	j.ctx, end = context.WithCancelCause(r.fetch)
	r.session = j.ctx
	r.d.joins.terms.Store(r.uid, j)
	var all sync.WaitGroup
	all.Go(func() { end(r.contained(j.watch)) })
	all.Go(func() { end(r.contained(j.trim)) })
	all.Go(func() { end(r.contained(j.followEdits)) })
	all.Go(func() { end(r.contained(j.endCancelledWaits)) })
	all.Go(func() { end(r.contained(j.endUnjoined)) })
	end(r.contained(func() error { return j.receive(first) }))
	all.Wait()
	r.d.joins.ended.Store(r.uid, time.Now())
	r.d.joins.terms.CompareAndDelete(r.uid, j)
	r.tasks.Wait()
	return context.Cause(j.ctx)
}

// await waits until this process leads. It returns the first record of the inbox if that has come meanwhile.
func (j *joinTerm) await() (rec *backend.Delivery, err error) {
	backoff := sleep.Backoff{First: time.Millisecond, Max: joinTick}
	for {
		if j.term, _ = j.leader.Term(); j.term != 0 {
			return rec, nil
		}
		if rec != nil {
			return nil, errNotOurs // the inbox is on two backends; the record has to go back
		}
		ctx, cancel := context.WithTimeout(j.r.fetch, backoff.Next())
		rec, err = j.r.sub.Receive(ctx)
		over := ctx.Err() != nil
		if cancel(); err != nil && (!over || j.r.fetch.Err() != nil) {
			return nil, err
		}
	}
}

// receive starts a task for rec, unless that is nil, and for each further record of the inbox.
func (j *joinTerm) receive(rec *backend.Delivery) (err error) {
	for ; ; rec = nil {
		if rec == nil {
			// It takes no place in the window while it waits: the deadlines need places, too.
			if rec, err = j.r.sub.Receive(j.ctx); err != nil {
				return err
			}
		}
		stored := rec.Stored
		j.queueAnswer(rec)
		j.reached.Store(&inboxPosition{stored: stored})
		in := input{sub: j.r.sub, rec: rec}
		if host, _ := j.host(); host != nil && host.Workflow != nil {
			in.inbox = j
		}
		if err := j.begin(in); err != nil {
			return err
		}
		j.reached.Store(&inboxPosition{stored: stored, begun: time.Now()})
	}
}

// begin starts a task as soon as the window and the budget have room.
func (j *joinTerm) begin(in input) error {
	if err := j.r.admit(); err != nil {
		return err
	}
	in.charged = int64(in.rec.Size() + recordOverhead)
	if err := j.r.charge(in.charged); err != nil {
		<-j.r.slots
		return err
	}
	if in.inbox != nil { // not sooner: the tasks that fill the window would wait for it
		j.unsorted.Store(in.rec, time.Now())
	}
	j.r.take(j.r.newTask(in))
	return nil
}

// watch ends the waits that are due, and returns when the term is over.
func (j *joinTerm) watch() error {
	tick := time.NewTicker(joinTick)
	defer tick.Stop()
	looks, nextLook := sleep.Backoff{First: time.Second, Max: joinLook}, time.Now()
	for j.holds() {
		select {
		case <-tick.C:
		case <-j.Due():
		case <-j.ctx.Done():
			return errNotOurs
		}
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
	return errNotOurs
}

// endDue starts a task for each wait that was to end by a time, for as long as the window has room.
func (j *joinTerm) endDue(by time.Time) error {
	for j.holds() && time.Since(by) < joinTrim {
		if j.r.isFull() {
			if !sleep.For(j.ctx, time.Millisecond) || j.r.tooManyStuck() {
				return nil
			}
			continue
		}
		c := j.Next(j.horizon(by))
		if c == nil {
			return nil
		}
		// A wait has no record of its own. This one stands in, for the names that records made from it get.
		stand := &event.Event{SpecVersion: "1.0", ID: c.Key.String(), Source: j.r.source, Type: join.Type}
		rec := &backend.Delivery{Record: event.ToRecord(stand), Incarnation: backend.Incarnation(j.r.d.nonces.next()), Stored: by}
		if err := j.begin(input{sub: noRecord{}, rec: rec, wait: &heldWait{Claim: c, term: j, due: true}}); err != nil {
			return err // the hold on the wait ends with the term
		}
	}
	return nil
}

// noRecord is the subscription of a task that has nothing to settle.
type noRecord struct{ backend.Subscription }

func (noRecord) Ack(*backend.Delivery) error { return nil }

// trim settles the journal's records until the term is over.
func (j *joinTerm) trim() error {
	for failed := false; sleep.For(j.ctx, joinTrim); {
		linger := join.Linger
		if s := j.r.d.tables.Current().Step(j.r.uid); s != nil && s.Channel.Draining {
			linger = 0 // it is removed once its side logs are empty
		}
		err := j.Trim(j.ctx, linger)
		if err != nil && !failed && j.ctx.Err() == nil {
			j.r.d.Logger.Warn("cannot remove parts of a join that have gone on; trying again", "log", j.Log, "error", err)
		}
		failed = err != nil
	}
	return errNotOurs
}

// host returns the step that has the side logs.
func (j *joinTerm) host() (*flow.Step, error) {
	if s := j.r.d.tables.Current().Step(j.r.uid); s != nil {
		return s, nil
	}
	return nil, backend.ErrNotFound
}

func (j *joinTerm) append(ctx context.Context, r *backend.Record) error {
	s, err := j.host()
	if err != nil {
		// The journal may be held until its flow returns, and parts without their mark would wait again then.
		return j.r.d.Backend.Publish(ctx, backend.SideLog(j.r.log, j.r.uid, sidelog.JoinJournal), r)
	}
	return j.r.d.sides.Publish(ctx, s, sidelog.JoinJournal, r)
}

// renew returns the record of a waiting part with its payloads renewed: the sweeper goes by the age of records.
func (j *joinTerm) renew(ctx context.Context, r *backend.Record) (*backend.Record, error) {
	s, err := j.host()
	if err != nil {
		return nil, err
	}
	again := *r
	again.Dedup = ""
	piece, err := j.r.d.pieceOf(r, j.r.log)
	if err != nil {
		return &again, nil // it has no payload
	}
	renewed, err := j.r.d.codec.Encode(ctx, s.Channel, piece.Event, flow.Steps(piece.Branches).AppendTo([]backend.Header{piece.Header()})...)
	if errors.Is(err, event.ErrPayloadGone) {
		return &again, nil // the joined event says so
	}
	renewed.Key = ""
	return &renewed, err
}

// joinMemo returns the memo of the join whose inbox r reads; nil if there is no payload store.
func (r *runner) joinMemo() join.Memo {
	if r.d.Claims == nil {
		return nil
	}
	return noteMemo{r.d.Claims.Room(), r.namespace, "joined-" + join.KeyOf(r.source).String()}
}

// noteMemo is a join.Memo in a note of the payload store.
type noteMemo struct {
	room            *claimcheck.Checkroom
	namespace, name string
}

func (m noteMemo) Put(ctx context.Context, text []byte) error {
	return m.room.PutNote(ctx, m.namespace, m.name, text)
}

func (m noteMemo) Get(ctx context.Context) ([]byte, error) {
	return m.room.Note(ctx, m.namespace, m.name)
}

// checkJoinEmpty returns an error unless a side log of a join is empty: releases without joins would lose its parts.
func (d *Dispatcher) checkJoinEmpty(ctx context.Context, name, uid string) error {
	lag, err := d.Backend.Lag(ctx, name, uid)
	if err != nil || lag.Records == 0 {
		return backend.IgnoreNotFound(err)
	}
	return fmt.Errorf("a join has %d records, which an older release cannot read: remove the join, end its waits with "+
		"\"sidestep joins release\", and let this release run for two more minutes", lag.Records)
}
