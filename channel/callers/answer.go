package callers

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Answer is how a flow has ended for an event. The zero value: it is done, and its last step answered with no
// event.
type Answer struct {
	// Event is the answer of the last step.
	Event *event.Event
	// Failure is set if the event became a dead letter.
	Failure *Failure
}

// Failure says at which step an event has failed for good, and why.
type Failure struct {
	Step string `json:"step"`
	// Reason is in the words of "sidestep why".
	Reason   string `json:"reason"`
	Attempts int    `json:"attempts,omitempty"`
	// Status is the HTTP status of the step's last answer, 0 if there was none. Text is the beginning
	// of its body.
	Status int    `json:"stepStatus,omitempty"`
	Text   string `json:"stepAnswer,omitempty"`
	// Error is the error with which a workflow has ended.
	Error JSON `json:"error,omitempty"`
	// Cancelled: nothing has failed, but an operator has cancelled the run.
	Cancelled bool `json:"cancelled,omitempty"`
	// Erased: nothing has failed, but an operator has erased the answer.
	Erased bool `json:"erased,omitempty"`
}

// JSON is the text of a JSON value. Unlike a json.RawMessage it leaves a struct comparable.
type JSON string

// MarshalJSON implements json.Marshaler.
func (j JSON) MarshalJSON() ([]byte, error) { return []byte(j), nil }

// UnmarshalJSON implements json.Unmarshaler.
func (j *JSON) UnmarshalJSON(text []byte) error {
	*j = JSON(text)
	return nil
}

// NoRoom takes the place of the answer of a step that is not stored, as the namespace needs the room for its events.
func NoRoom(step string) *Failure {
	return &Failure{Step: step, Reason: "the flow is done, but its answer was not kept: answers have used up their half of the namespace's quota for payloads"}
}

// ErrUnknown is returned by a Store that has nothing for a caller.
var ErrUnknown = errors.New("no such answer")

// Store is where all processes find answers.
type Store interface {
	// Answer returns the answer for a caller, or ErrUnknown.
	Answer(ctx context.Context, c flow.Caller) (Answer, error)
	// Accept notes that the caller's event was accepted.
	Accept(ctx context.Context, c flow.Caller) error
	// Accepted returns nil if Accept was called, and else ErrUnknown. It may forget that once there is an answer.
	Accepted(ctx context.Context, c flow.Caller) error
}

// The length of a token. 22 characters of base64 have 128 bits.
const (
	minToken = 22
	maxToken = 128
)

const tokenAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// NewToken returns a random token.
func NewToken() string { return rand.Text() }

// CheckToken returns an error unless a caller may name its answer by token. The error does not repeat the token.
func CheckToken(token string) error {
	if len(token) < minToken || len(token) > maxToken || strings.Trim(token, tokenAlphabet) != "" {
		return fmt.Errorf("want a random token of %d to %d letters, digits, - and _, such as a UUID", minToken, maxToken)
	}
	return nil
}

// Of returns the caller that has a token in a namespace.
func Of(namespace, token string) flow.Caller {
	sum := sha256.Sum256([]byte(namespace + "/" + token))
	return flow.Caller{Namespace: namespace, ID: hex.EncodeToString(sum[:20])}
}
