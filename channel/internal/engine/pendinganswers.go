package engine

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// If a sender may fetch a flow's answer later, we write that answer to the payload store. While the store is down, these "pending answers"
// wait in a side log. If they waited in memory, they would use up the in-flight slots and stall the flow, and a restart would call the
// steps again.

// answerPause is the time between two attempts to store pending answers.
const answerPause = 3 * time.Second

// answerWrites tracks this process's failures to store answers.
type answerWrites struct {
	failedAt atomic.Pointer[time.Time] // when the last attempt hit an outage; nil after a success
	probing  atomic.Bool
	lost     atomic.Uint64
}

// due returns when to retry writing the answer in rec to the payload store. Each failed write postpones all waiting answers, so that we do
// not keep rereading the side log during an outage.
func (w *answerWrites) due(rec *backend.Delivery) time.Time {
	if at := w.failedAt.Load(); at != nil && at.After(rec.Stored) {
		return at.Add(answerPause)
	}
	return rec.Stored.Add(answerPause)
}

// putAnswer tries once to store a caller's answer. During an outage only one task at a time tries, so that a hanging store cannot delay
// them all.
func (r *runner) putAnswer(o *callers.Owed) error {
	w := &r.eng.answerWrites
	if w.failedAt.Load() != nil {
		if w.probing.Swap(true) {
			return event.ErrPayloadUnavailable
		}
		defer w.probing.Store(false)
	}
	err := r.eng.Answers.PutOnce(r.work, o)
	if err == nil {
		w.failedAt.Store(nil)
	} else if isOutage(err) {
		w.failedAt.Store(new(time.Now()))
	}
	return err
}

func isOutage(err error) bool {
	return errors.Is(err, event.ErrPayloadUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// answerWaits reports whether storing an answer should be retried after err. It logs outages and lost answers.
func (r *runner) answerWaits(err error) bool {
	switch {
	case err == nil:
		return false
	case r.work.Err() != nil:
		return true
	case isOutage(err):
		r.eng.Answers.MarkBehind()
		r.eng.Warner.SayStoreAway(r.uid, "to answer their callers", err)
		return true
	}
	if r.eng.answerWrites.lost.Add(1); r.eng.Warner.MayWarn(r.uid + "lost answer") {
		r.eng.Logger.Error("the answer of a flow can never be stored for its caller, and is lost", "log", r.log, "error", err)
	}
	return false
}

// storeAnswer saves the flow's answer for the sender that is waiting for it. It writes to the payload store, or to a side log if the store
// is down. After an error, the task calls it again.
func (an *answerer) storeAnswer() error {
	r, o := an.r, an.owed
	// Store large data first. It does not fit in a record, and storing it may take longer than putAnswer's timeout.
	if o.Answer.Event != nil {
		e, err := r.eng.Claims.Rehome(r.work, o.Channel, o.Answer.Event, nil)
		if r.answerWaits(err) {
			return err
		} else if err != nil {
			return nil
		}
		o.Answer.Event = e
	}
	if !r.answerWaits(r.putAnswer(o)) {
		return nil
	}
	rec, err := encodePendingAnswer(r.work, &r.eng.Codec, o)
	if err != nil {
		return err
	}
	return r.publishPending(rec)
}

// publishPending appends rec to the step's side log of pending answers. If the step was removed from its flow, rec goes to the side log of
// the flow's last step.
func (r *runner) publishPending(rec *backend.Record) error {
	v := r.eng.Tables.Hold()
	defer v.Release()
	s := v.Step(r.uid)
	if s == nil {
		return backend.ErrNotFound
	}
	if s.Removed() {
		if end, err := v.End(s, flow.Way{}); err == nil {
			s = end.Step
		}
	}
	return r.eng.Sides.Publish(r.work, s, PendingAnswersPurpose, &backend.Record{Header: rec.Header, Data: rec.Data, Dedup: r.eng.Nonces.Next()})
}

// storePending retries writing a caller's answer to the payload store. If the store is still down, the answer goes to the end of its side
// log. Holding on to the record would block other answers, and any move of the log to another backend.
func (t *task) storePending() {
	r, rec := t.r, &t.in.rec.Record
	store := func() error {
		if r.eng.Answers == nil {
			return event.ErrPayloadUnavailable // leave the answer for a process that has a payload store
		}
		r.eng.Answers.MarkBehind()
		o, err := DecodePendingAnswer(&r.eng.Codec, rec)
		if err == nil {
			err = r.putAnswer(o)
		}
		if !r.answerWaits(err) {
			return nil
		}
		return r.publishPending(rec)
	}
	if t.retryWrite(flow.Completed, store) != flow.GivenBack {
		_ = t.in.sub.Ack(t.in.rec) // if the ack fails, the answer is stored again, which is harmless
	}
}

// The record of a pending answer is not a CloudEvent. It holds a pendingNote as JSON, plus the answer event, if any.
//
// The record must be signed, because it says who gets the answer. The header that holds retry progress is already signed, so we reuse it.
// That header also has a due time. We set it far in the future, so that older releases (stored format 5) never process the record.

// PendingAnswersPurpose names the side log that buffers flows' answers while the payload store is down. The name starts with "retry-later"
// so that older releases mistake it for a log of delayed events, and keep it.
const PendingAnswersPurpose = "retry-later-answers"

const pendingHeader = "sidestep-pending-answer"

type pendingNote struct {
	Namespace string           `json:"namespace"`
	Caller    string           `json:"caller"`
	Log       string           `json:"log"` // the log of the channel that owns the answer's payload
	Failure   *callers.Failure `json:"failure,omitempty"`
}

func IsPendingAnswer(rec *backend.Record) bool { return flow.HeaderValue(rec, pendingHeader) != "" }

// encodePendingAnswer encodes a flow's answer as a side log record. Any large data must already be in the payload store.
func encodePendingAnswer(ctx context.Context, codec *payload.Codec, o *callers.Owed) (*backend.Record, error) {
	text, err := json.Marshal(pendingNote{Namespace: o.Caller.Namespace, Caller: o.Caller.ID, Log: o.Channel.LogName(), Failure: o.Answer.Failure})
	if err != nil {
		return nil, err
	}
	rec := &backend.Record{Header: []backend.Header{{Name: pendingHeader, Value: "1"}}, Data: text}
	if o.Answer.Event != nil {
		answer, err := codec.Encode(ctx, o.Channel, flow.Context{}.On(o.Answer.Event))
		if err != nil {
			return nil, err
		}
		flow.Enclose(rec, &answer)
	}
	var p flow.Progress
	p.Tried.NotBefore = time.Now().AddDate(100, 0, 0)
	rec.Header = append(rec.Header, codec.Signer.Header(pendingSignedAs(rec), PendingAnswersPurpose, &p))
	return rec, nil
}

// DecodePendingAnswer undoes encodePendingAnswer.
func DecodePendingAnswer(codec *payload.Codec, rec *backend.Record) (_ *callers.Owed, err error) {
	if p, err := codec.Signer.Progress(rec, pendingSignedAs(rec), PendingAnswersPurpose); p == nil || err != nil {
		return nil, fmt.Errorf("read pending answer: %w", flow.ErrForged)
	}
	own, answer, hasEvent := flow.Disclose(rec)
	var n pendingNote
	if err := json.Unmarshal(own.Data, &n); err != nil {
		return nil, fmt.Errorf("read pending answer: %w", err)
	}
	o := &callers.Owed{Caller: flow.Caller{Namespace: n.Namespace, ID: n.Caller}, Answer: callers.Answer{Failure: n.Failure}}
	if o.Channel = codec.Tables.Current().ByLog(n.Log); o.Channel == nil { // the channel was removed, so build a stand-in from its name
		namespace, name, _ := strings.Cut(n.Log, "/")
		o.Channel = &flow.Channel{Namespace: namespace, Name: name}
	}
	if hasEvent {
		o.Answer.Event, err = codec.Decode(&answer, n.Log)
	}
	return o, err
}

// pendingSignedAs returns a dummy event whose ID is the hash of rec's data. We sign the dummy in place of rec, because the Signer needs an
// event. Unlike any real event, the dummy has no source, so a signature copied from a real event never matches.
func pendingSignedAs(rec *backend.Record) *event.Event {
	return &event.Event{ID: fmt.Sprintf("%x", sha256.Sum256(rec.Data))}
}
