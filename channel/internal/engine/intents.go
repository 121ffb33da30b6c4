package engine

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// An intent is a note (a small object in the payload store) that announces an attempt at an unrepeatable call. Only the task that
// creates the note may send the attempt. See docs/design/runs.md for the rationale and the limits.
//
//	create the intent --> call --+-- the answer is stored ----> mark the intent finished --> ack the record --> delete the intent later
//	                             '-- the server did not act --> delete the intent now (withdraw)

const (
	// intentTTL is how long the marker of an at-most-once call stays in the store if its process exits without deleting it.
	intentTTL = 30 * 24 * time.Hour
	// intentLinger is how long the marker of an at-most-once call is kept after the event is acked. A duplicate event or a stalled process
	// could otherwise repeat the call.
	intentLinger = time.Hour
	// maxLingeringIntents and maxUnsentIntents bound the memory of an intentStore.
	maxLingeringIntents = 200_000
	maxUnsentIntents    = 10_000
	// maxConcurrentDeletes is high enough for deletions to keep up with calls, even on a high-latency store.
	maxConcurrentDeletes = 32
)

// An Intent has one of these errors if the attempt has already been started.
var (
	errIntentCutOff error = cutOffError{}
	errCopyInFlight       = errors.New("a copy of the event is making this call")
	ErrCopyFinished       = errors.New("a copy of the event has made this call, and has gone on")
)

// cutOffError reports an interrupted call. Retry policies and workflow catch clauses treat it as a timeout.
type cutOffError struct{}

func (cutOffError) Timeout() bool { return true }

func (cutOffError) Error() string {
	return "outcome unknown: a dispatcher was interrupted during this call, which is not repeatable; " +
		"ask the service whether it has acted before you redrive"
}

// intentName identifies an attempt at an at-most-once call. Duplicates of an event get the same name.
type intentName struct{ Namespace, Attempt string }

func (n intentName) note() string { return claimcheck.OncePrefix + "intent-" + scope.Key(n.Attempt) }

// intentNote is the content of an intent. Its JSON is a stored format.
type intentNote struct {
	intentName `json:"-"`
	// Token identifies the task that stored this note. Only that task may make the call.
	Token string `json:"token"`
	// Process names the heartbeat that lists Token while the task is at work. Older releases and workflows with a call log omit it.
	Process string `json:"process,omitempty"`
	// Record is a hash that identifies the log record that caused the call. A task that finds a different hash here is delivering a
	// duplicate of the event. It waits for the call to end, until Deadline at the latest.
	Record   string    `json:"record"`
	Deadline time.Time `json:"deadline,omitzero"`
	// Route is a hash of where the call's answer goes next. Finished is set once the answer is safely stored. From then on, a duplicate of
	// the event is discarded if its answer would go to the same place.
	Route    string `json:"route"`
	Finished bool   `json:"finished,omitempty"`
}

func (i *intentNote) encode() []byte {
	text, _ := json.Marshal(i) // cannot fail for these field types
	return text
}

func decodeIntent(text []byte) *intentNote {
	i := new(intentNote)
	_ = json.Unmarshal(text, i) // an unreadable intent stays empty, and so stands for a call that was cut off
	return i
}

// intentStore keeps intents in the payload store. An intent is a marker that is written before an at-most-once call, so that nobody sends
// the same attempt again. The store is safe for concurrent use.
type intentStore struct {
	store     *claimcheck.Checkroom
	added     chan struct{} // signals an addition to lingering; capacity 1
	heartbeat heartbeat

	mu        sync.Mutex
	lingering []lingeringIntent // intents awaiting deletion, oldest first
	// A store error can leave a marker behind for a call that was never sent. unsent remembers the tokens in such markers, so that our
	// retry recognizes its own marker and may still make the call.
	unsent     map[intentName]string
	lastUnsent time.Time
}

type lingeringIntent struct {
	intentName
	until time.Time
}

// newIntentStore returns an intentStore that deletes nothing until deleteLoop is called.
func newIntentStore(store *claimcheck.Checkroom) *intentStore {
	return &intentStore{store: store, added: make(chan struct{}, 1), heartbeat: heartbeat{process: scope.Key(rand.Text()), added: make(chan struct{}, 1)}}
}

// create marks an attempt at an at-most-once call as started. If another task has already done so, it returns that task's intent.
func (s *intentStore) create(ctx context.Context, i *intentNote) (*intentNote, error) {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	text, err := s.store.FirstNote(ctx, i.Namespace, i.note(), i.encode(), intentTTL, func([]byte) bool { return true })
	if err != nil {
		s.keepToken(i)
		return nil, fmt.Errorf("store the intent of a call that is not repeatable: %w", err)
	}
	if first := decodeIntent(text); first.Token != i.Token {
		return first, nil
	}
	return nil, nil
}

// read returns an intent. It returns nil if there is none, or if this process knows that the call was never sent.
func (s *intentStore) read(ctx context.Context, name intentName) (*intentNote, error) {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	text, err := s.store.Note(ctx, name.Namespace, name.note())
	if errors.Is(err, claimcheck.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := decodeIntent(text); i.Token == "" || i.Token != s.unsent[name] {
		return i, nil
	}
	return nil, nil
}

// withdraw undoes this task's call to create, so that the at-most-once call may be sent again. It ignores the cancellation of ctx.
func (s *intentStore) withdraw(ctx context.Context, i *intentNote) {
	if s.delete(context.WithoutCancel(ctx), i.intentName) != nil {
		s.keepToken(i)
	}
}

// finish records that an at-most-once call has been answered and its answer safely stored. Duplicates of the event can then be discarded.
// Until this write succeeds, they cannot learn how the call ended.
func (s *intentStore) finish(ctx context.Context, i *intentNote) {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	i.Finished = true
	_ = s.store.PutLastingNote(ctx, i.Namespace, i.note(), i.encode(), intentTTL) // a failed write is retried in the background
}

func (s *intentStore) takeToken(name intentName) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if token, kept := s.unsent[name]; kept {
		delete(s.unsent, name)
		return token
	}
	return rand.Text()
}

func (s *intentStore) keepToken(i *intentNote) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.lastUnsent) > intentLinger { // drop the tokens from an earlier outage: other processes have taken over those events
		s.unsent = make(map[intentName]string)
	}
	if len(s.unsent) < maxUnsentIntents {
		s.unsent[i.intentName], s.lastUnsent = i.Token, time.Now()
	}
}

// deleteLater deletes the marker of an at-most-once call after intentLinger. Call it once the event's record is acked.
func (s *intentStore) deleteLater(name intentName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lingering) < 2*maxLingeringIntents { // if deleteLoop falls this far behind, let the intent expire instead
		s.lingering = append(s.lingering, lingeringIntent{name, time.Now().Add(intentLinger)})
	}
	select {
	case s.added <- struct{}{}:
	default:
	}
}

// deleteLoop performs the deletions scheduled by deleteLater until ctx ends.
func (s *intentStore) deleteLoop(ctx context.Context) {
	for ctx.Err() == nil {
		due, left := s.takeDue()
		var deleting sync.WaitGroup
		for _, name := range due {
			deleting.Go(func() {
				if s.delete(ctx, name) != nil {
					s.deleteLater(name)
					sleep.For(ctx, time.Second)
				}
			})
		}
		switch deleting.Wait(); {
		case len(due) > 0:
		case left > 0:
			sleep.For(ctx, 10*time.Second)
		default:
			select {
			case <-s.added:
			case <-ctx.Done():
			}
		}
	}
}

func (s *intentStore) takeDue() (due []intentName, left int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(due) < maxConcurrentDeletes && len(s.lingering) > 0 && (len(s.lingering) > maxLingeringIntents || time.Now().After(s.lingering[0].until)) {
		due, s.lingering = append(due, s.lingering[0].intentName), s.lingering[1:]
	}
	return due, len(s.lingering)
}

func (s *intentStore) delete(ctx context.Context, name intentName) error {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	return s.store.DeleteNote(ctx, name.Namespace, name.note())
}

// IntentNeed is the reason that is logged when an unrepeatable call must wait because the payload store is down.
const IntentNeed = "to store the intent of a call that is not repeatable"

// Intent ensures that an attempt at an unrepeatable call is sent at most once. Repeatable calls use a nil Intent.
type Intent struct {
	// Logged is set if the call belongs to a workflow that keeps its own log of calls. Normally a duplicate of the event waits for the call
	// to end, and is then discarded. Such a workflow handles duplicates itself.
	Logged bool

	sender   *sender
	note     intentNote
	timeout  time.Duration // how long the call may take
	stored   bool          // true if this task wrote the intent to the payload store
	err      error         // why the attempt was not sent
	answered bool
	first    *intentNote // the intent of another task that has started the attempt, if any
	toSink   bool        // see newSinkIntent
}

func (snd *sender) newIntent(s *flow.Step, key string, number int) *Intent {
	eng, in, run := snd.r.eng, snd.out.in, flow.RunOf(snd.at.Event)
	if eng.intents == nil {
		if eng.Warner.MayWarn(s.UID + IntentNeed) {
			eng.Logger.Warn("without a payload store a crash can repeat a call that is not repeatable: set claim-check.store", "subscription", s.FullName())
		}
		return nil
	}
	var lease string
	if in.lease != nil {
		lease = in.lease.ID() // add the lease, because a join that is redone may combine more answers into a different event
	}
	return &Intent{sender: snd, timeout: eng.Timeout(s), note: intentNote{
		intentName: intentName{
			Namespace: s.Channel.Namespace,
			Attempt:   scope.Of(run.Entry, key, run.LastWait, strconv.Itoa(run.Redrives), strconv.Itoa(number)),
		},
		Record: scope.Of(in.view().Name()),
		Route:  scope.Of(s.UID, string(run.Way.Order()), lease),
	}}
}

// newSinkIntent returns the intent for a reply or a dead letter. All attempts share it, and it is finished as soon as the call succeeds,
// because there is no answer to store.
func (snd *sender) newSinkIntent(s *flow.Step, key string) *Intent {
	i := snd.newIntent(s, key, 0)
	if i != nil {
		i.toSink, i.note.Route = true, ""
	}
	return i
}

// yieldTo returns why the attempt is not sent, given that another task has stored the intent first. It may wait for that task.
func (i *Intent) yieldTo(ctx context.Context, first *intentNote) error {
	switch {
	case first.Finished && first.Route == i.note.Route:
		return ErrCopyFinished
	case first.Record != i.note.Record && time.Now().Before(first.Deadline):
		return errCopyInFlight
	case first.Process != "":
		return i.awaitHolder(ctx, first)
	}
	return errIntentCutOff
}

// Guard sends req through the callback, but first stores a marker that keeps anyone from sending this attempt again. If that fails, req is
// not sent. Any goroutine may call Guard.
func (i *Intent) Guard(ctx context.Context, req *egress.Request, send func() egress.Result) egress.Result {
	if i == nil || i.stored { // nothing to store: the call is repeatable, or this is the same attempt, resent after a 401
		return send()
	}
	var res egress.Result
	if _, ours := i.sender.r.eng.Sender.(*egress.Client); ours {
		check := req.BeforeSend
		req.BeforeSend = func(ctx context.Context) error { // store the intent at the last moment, not while the request is queued for a slot
			if check != nil {
				if err := check(ctx); err != nil {
					return err
				}
			}
			return i.store(ctx)
		}
		res = send()
	} else if i.store(ctx) == nil { // store the intent up front, because a custom Sender may ignore BeforeSend
		res = send()
	}
	if i.first != nil { // wait only now, when the request no longer takes up a slot at its server
		i.err = i.yieldTo(ctx, i.first)
	}
	if i.err != nil {
		return egress.Result{Err: i.err, Body: []byte(i.err.Error())}
	}
	return res
}

func (i *Intent) store(ctx context.Context) error {
	intents := i.sender.r.eng.intents
	if i.note.Token = intents.takeToken(i.note.intentName); !i.Logged {
		i.note.Deadline, i.note.Process = time.Now().Add(min(i.timeout, Patience)), intents.heartbeat.process
		intents.heartbeat.hold(i.note.Token, i.sender)
	}
	if i.first, i.err = intents.create(ctx, &i.note); i.err != nil {
		i.err = fmt.Errorf("%w: %w", event.ErrPayloadUnavailable, i.err)
	} else if i.first != nil {
		i.err = errCopyInFlight
	}
	if i.stored = i.err == nil; !i.stored {
		i.release()
	}
	return i.err
}

// release takes the intent out of the heartbeat, so that other tasks stop waiting for its call.
func (i *Intent) release() { i.sender.r.eng.intents.heartbeat.release(i.note.Token) }

// Waits reports whether the attempt was postponed, because the payload store is down or a duplicate event is making the call.
func (i *Intent) Waits() bool {
	return i != nil && i.err != nil && !errors.Is(i.err, errIntentCutOff) && !errors.Is(i.err, ErrCopyFinished)
}

// End records the attempt's result. Call it on the task's goroutine. The attempt normally stays marked as sent, so that a redelivery cannot
// repeat it. Pass again=true if the server did not act on the call: End then removes the mark.
func (i *Intent) End(res *egress.Result, again bool) {
	switch {
	case i == nil, i.Waits(), !i.stored && i.err == nil:
	case i.stored && (again || i.toSink && !mayHaveActed(*res)):
		i.sender.r.eng.intents.withdraw(i.sender.r.work, &i.note)
		i.release()
	default:
		if i.toSink && res.Err == nil {
			i.sender.r.eng.intents.finish(i.sender.r.work, &i.note)
		}
		if i.answered = res.Err == nil && !i.Logged && !i.toSink; !i.answered {
			i.release()
		}
		i.sender.intents = append(i.sender.intents, i)
	}
}

// forgetAnswers is called when a task starts over from its record, or ends. The answers to its at-most-once calls are then gone from
// memory, so finishIntents must not record them as safely stored, and no other task should wait for them.
func (snd *sender) forgetAnswers() {
	for _, i := range snd.intents {
		i.answered = false
		i.release()
	}
}

// finishIntents marks the task's at-most-once calls as finished, so that duplicates of the event are discarded from now on.
func (snd *sender) finishIntents(ending flow.Ending) {
	defer snd.forgetAnswers()
	// An answer that is still waiting to be forwarded (SetAside) is not safe yet. If it turns out to be unreadable, the event starts over,
	// and must not be discarded as a duplicate of itself.
	if leg := snd.at.Leg; ending == flow.GivenBack || ending == flow.Repeated || leg == flow.ToDeadLetter || leg == flow.ToReply && ending == flow.SetAside {
		return
	}
	for _, i := range snd.intents {
		if i.answered {
			snd.r.eng.intents.finish(snd.r.work, &i.note)
		}
	}
}

// sawCopy reports whether the task found that another delivery of the same event had already started an at-most-once call.
func (snd *sender) sawCopy() bool {
	return slices.ContainsFunc(snd.intents, func(i *Intent) bool { return !i.stored })
}

// deleteIntents schedules the deletion of the markers that guard the task's at-most-once calls. It is called after the record is acked.
func (snd *sender) deleteIntents() {
	for _, i := range snd.intents {
		snd.r.eng.intents.deleteLater(i.note.intentName)
	}
}
