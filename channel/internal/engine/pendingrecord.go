package engine

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// This file has the stored form of a pending answer: one that waits in a side log until the payload store takes it.
//
// Its record is no event. The data is a note in JSON, and encloses the answer's event, if there is one. A progress header signs
// the data, as that decides which caller gets the answer. The header also says that the record is due in many years, so
// dispatchers of stored format 5 leave it alone.

// PendingAnswersPurpose names the side log. By its prefix every release moves and holds its records as it does delayed events.
const PendingAnswersPurpose = "retry-later-answers"

const pendingHeader = "sidestep-pending-answer"

type pendingNote struct {
	Namespace string           `json:"namespace"`
	Caller    string           `json:"caller"`
	Log       string           `json:"log"` // of the channel that owns the answer's payload
	Failure   *callers.Failure `json:"failure,omitempty"`
}

// IsPendingAnswer reports whether a record has a pending answer.
func IsPendingAnswer(rec *backend.Record) bool { return flow.HeaderValue(rec, pendingHeader) != "" }

// encodePendingAnswer returns the record of an answer. Large data has to be in the payload store already.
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
	if o.Channel = codec.Tables.Current().ByLog(n.Log); o.Channel == nil { // an edit has removed it
		namespace, name, _ := strings.Cut(n.Log, "/")
		o.Channel = &flow.Channel{Namespace: namespace, Name: name}
	}
	if hasEvent {
		o.Answer.Event, err = codec.Decode(&answer, n.Log)
	}
	return o, err
}

// pendingSignedAs returns the event that stands for a record in its signature. It has no source, so no sender can have the like signed.
func pendingSignedAs(rec *backend.Record) *event.Event {
	return &event.Event{ID: fmt.Sprintf("%x", sha256.Sum256(rec.Data))}
}
