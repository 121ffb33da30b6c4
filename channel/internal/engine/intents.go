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

// An intent is a note which says that one attempt at an unrepeatable call is about to be sent. Only the task that creates the
// note may send it. docs/design/runs.md has the reasons and the bounds.
//
//	create -> the call --+--> its answer is stored --> finish --> the record is settled --> deleteLater
//	                     '--> the server has not acted --> withdraw

const (
	// intentTTL is how long an intent stays if its process ends before it has deleted it.
	intentTTL = 30 * 24 * time.Hour
	// intentLinger is how long an intent outlasts its record, for copies of that record and for frozen processes.
	intentLinger = time.Hour
	// maxLingeringIntents and maxUnsentIntents bound the memory of an intentStore.
	maxLingeringIntents = 200_000
	maxUnsentIntents    = 10_000
	// intentDeletesAtOnce lets the deletions keep up with the calls on a store with slow requests.
	intentDeletesAtOnce = 32
)

// Errors of intentStore.create for an attempt that has been begun before.
var (
	errIntentCutOff error = cutOffError{}
	errCopyInFlight       = errors.New("a copy of the event is making this call")
	ErrCopyFinished       = errors.New("a copy of the event has made this call, and has gone on")
)

// cutOffError is a timeout, so that retries and catches treat it as one.
type cutOffError struct{}

func (cutOffError) Timeout() bool { return true }

func (cutOffError) Error() string {
	return "outcome unknown: a dispatcher was interrupted during this call, which is not repeatable; " +
		"ask the service whether it has acted before you redrive"
}

// intentName identifies an attempt. It is the same for each copy of the event.
type intentName struct{ Namespace, Attempt string }

func (n intentName) note() string { return claimcheck.OncePrefix + "intent-" + scope.Key(n.Attempt) }

// intentNote is the text of the note. It is a stored format.
type intentNote struct {
	intentName `json:"-"`
	// Token tells the task that has created the note from all others.
	Token string `json:"token"`
	// Record is a hash of the position of the task's record. Tasks of other records wait for the outcome until Deadline.
	Record   string    `json:"record"`
	Deadline time.Time `json:"deadline,omitzero"`
	// Route is a hash of what decides where the answer goes. A Finished intent ends only the copies that have the same Route.
	Route    string `json:"route"`
	Finished bool   `json:"finished,omitempty"`
}

func (i *intentNote) encode() []byte {
	text, _ := json.Marshal(i) // it has only texts and a time
	return text
}

// intentStore keeps intents in the payload store. Its methods may be called from any goroutine.
type intentStore struct {
	store *claimcheck.Checkroom
	added chan struct{} // capacity 1: lingering has grown

	mu        sync.Mutex
	lingering []lingeringIntent // the oldest first
	// unsent has the tokens of intents that a failed request to the store may have left there, although no server has acted.
	unsent     map[intentName]string
	lastUnsent time.Time
}

type lingeringIntent struct {
	intentName
	until time.Time
}

// newIntentStore returns an intentStore that deletes nothing until deleteLoop is called.
func newIntentStore(store *claimcheck.Checkroom) *intentStore {
	return &intentStore{store: store, added: make(chan struct{}, 1)}
}

// create returns nil if the caller may make the attempt. Errors other than those above are the payload store's.
func (s *intentStore) create(ctx context.Context, i *intentNote) error {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	i.Token = s.takeToken(i.intentName)
	text, err := s.store.FirstNote(ctx, i.Namespace, i.note(), i.encode(), intentTTL, func([]byte) bool { return true })
	if err != nil {
		s.keepToken(i)
		return fmt.Errorf("store the intent of a call that is not repeatable: %w", err)
	}
	var first intentNote
	switch err := json.Unmarshal(text, &first); {
	case err != nil:
	case first.Token == i.Token:
		return nil
	case first.Finished && first.Route == i.Route:
		return ErrCopyFinished
	case first.Record != i.Record && time.Now().Before(first.Deadline):
		return errCopyInFlight
	}
	return errIntentCutOff
}

// withdraw deletes an intent of the caller's own, so that the attempt can be made again. It does so also while the process stops.
func (s *intentStore) withdraw(ctx context.Context, i *intentNote) {
	if s.delete(context.WithoutCancel(ctx), i.intentName) != nil {
		s.keepToken(i)
	}
}

// finish notes that the answer to the attempt is safe. If that fails, a copy of the event takes the outcome for unknown.
func (s *intentStore) finish(ctx context.Context, i *intentNote) {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	i.Finished = true
	_ = s.store.PutLastingNote(ctx, i.Namespace, i.note(), i.encode(), intentTTL) // it tries on in the background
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
	if time.Since(s.lastUnsent) > intentLinger { // other processes have taken over the events of an earlier outage
		s.unsent = make(map[intentName]string)
	}
	if len(s.unsent) < maxUnsentIntents {
		s.unsent[i.intentName], s.lastUnsent = i.Token, time.Now()
	}
}

// deleteLater has deleteLoop delete an intent whose record is settled.
func (s *intentStore) deleteLater(name intentName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lingering) < 2*maxLingeringIntents { // else deleteLoop cannot keep up, and the intent expires
		s.lingering = append(s.lingering, lingeringIntent{name, time.Now().Add(intentLinger)})
	}
	select {
	case s.added <- struct{}{}:
	default:
	}
}

// deleteLoop deletes the intents of deleteLater until ctx ends.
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
	for len(due) < intentDeletesAtOnce && len(s.lingering) > 0 && (len(s.lingering) > maxLingeringIntents || time.Now().After(s.lingering[0].until)) {
		due, s.lingering = append(due, s.lingering[0].intentName), s.lingering[1:]
	}
	return due, len(s.lingering)
}

func (s *intentStore) delete(ctx context.Context, name intentName) error {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	return s.store.DeleteNote(ctx, name.Namespace, name.note())
}

// IntentNeed says for what an event waits if the intent of its call cannot be stored: see SayStoreAway.
const IntentNeed = "to store the intent of a call that is not repeatable"

// Intent lets an attempt at an unrepeatable call be sent at most once. Other calls have a nil Intent.
type Intent struct {
	// Logged: a call log decides between the copies of the event, so they neither wait for this attempt nor end because of it.
	Logged bool

	sender   *sender
	note     intentNote
	timeout  time.Duration // of other copies of the event
	stored   bool          // by this task
	err      error         // why the attempt was not sent
	answered bool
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
		lease = in.lease.ID() // with another lease the event may be a join of more parts
	}
	return &Intent{sender: snd, timeout: min(eng.Timeout(s), Patience), note: intentNote{
		intentName: intentName{
			Namespace: s.Channel.Namespace,
			Attempt:   scope.Of(run.Entry, key, run.LastWait, strconv.Itoa(run.Redrives), strconv.Itoa(number)),
		},
		Record: scope.Of(in.view().Name()),
		Route:  scope.Of(s.UID, string(run.Way.Order()), lease),
	}}
}

// Guard calls send, which makes the request req, and sees to it that the intent is stored first. Any goroutine may call it.
func (i *Intent) Guard(ctx context.Context, req *egress.Request, send func() egress.Result) egress.Result {
	if i == nil || i.stored { // within one attempt a request is sent again only after a 401
		return send()
	}
	var res egress.Result
	if _, ours := i.sender.r.eng.Sender.(*egress.Client); ours {
		req.BeforeSend = i.store // an event that only waits for a place at its server must have no intent yet
		res = send()
	} else if i.store(ctx) == nil { // another Sender may not know BeforeSend
		res = send()
	}
	if i.err != nil {
		return egress.Result{Err: i.err, Body: []byte(i.err.Error())}
	}
	return res
}

func (i *Intent) store(ctx context.Context) error {
	if !i.Logged {
		i.note.Deadline = time.Now().Add(i.timeout)
	}
	i.err = i.sender.r.eng.intents.create(ctx, &i.note)
	if i.stored = i.err == nil; i.Waits() && !errors.Is(i.err, errCopyInFlight) {
		i.err = fmt.Errorf("%w: %w", event.ErrPayloadUnavailable, i.err)
	}
	return i.err
}

// Waits reports whether the attempt was not made and is to be tried later, as the payload store is away or a copy is making it.
func (i *Intent) Waits() bool {
	return i != nil && i.err != nil && !errors.Is(i.err, errIntentCutOff) && !errors.Is(i.err, ErrCopyFinished)
}

// End is called by the task's goroutine with the result of the attempt. again: the server has not acted, and the next attempt
// will have the same number. Every other intent stays: a record that comes back may count its attempts from the start.
func (i *Intent) End(res *egress.Result, again bool) {
	switch {
	case i == nil, i.Waits(), !i.stored && i.err == nil:
	case i.stored && again:
		i.sender.r.eng.intents.withdraw(i.sender.r.work, &i.note)
	default:
		i.answered = res.Err == nil && !i.Logged
		i.sender.intents = append(i.sender.intents, i)
	}
}

// forgetAnswers is for a task that begins anew, and so no longer has the answers to its calls.
func (snd *sender) forgetAnswers() {
	for _, i := range snd.intents {
		i.answered = false
	}
}

// finishIntents lets the copies of a record end, once the answers to its calls are safe. An answer that is only stored beside
// its event does not count: if it cannot be read, that event comes to the step again, and must not be taken for a copy.
func (snd *sender) finishIntents(ending flow.Ending) {
	if leg := snd.at.Leg; ending == flow.GivenBack || ending == flow.Repeated || leg == flow.ToDeadLetter || leg == flow.ToReply && ending == flow.SetAside {
		return
	}
	for _, i := range snd.intents {
		if i.answered {
			snd.r.eng.intents.finish(snd.r.work, &i.note)
		}
	}
}

// hasMetCopy reports whether another task has begun one of this task's calls.
func (snd *sender) hasMetCopy() bool {
	return slices.ContainsFunc(snd.intents, func(i *Intent) bool { return !i.stored })
}

// deleteIntents is called when the record is settled.
func (snd *sender) deleteIntents() {
	for _, i := range snd.intents {
		snd.r.eng.intents.deleteLater(i.note.intentName)
	}
}
