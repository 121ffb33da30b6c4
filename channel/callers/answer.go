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

// Answer is the outcome of a flow for one event. The zero value means success without a reply from the last step.
type Answer struct {
	// Event is the answer of the last step.
	Event *event.Event
	// Failure is set if the event became a dead letter.
	Failure *Failure
}

// Failure describes at which step an event failed permanently, and why.
type Failure struct {
	Step string `json:"step"`
	// Reason uses the same wording as the "sidestep why" command.
	Reason   string `json:"reason"`
	Attempts int    `json:"attempts,omitempty"`
	// Status is the HTTP status of the step's last answer, 0 if there was none. Text is the beginning
	// of its body.
	Status int    `json:"stepStatus,omitempty"`
	Text   string `json:"stepAnswer,omitempty"`
	// Error is the error with which a workflow has ended.
	Error JSON `json:"error,omitempty"`
	// Cancelled means that an operator cancelled the run, rather than a step failing.
	Cancelled bool `json:"cancelled,omitempty"`
	// Erased means that an operator erased the answer, rather than a step failing.
	Erased bool `json:"erased,omitempty"`
}

// JSON is an encoded JSON value. Unlike json.RawMessage, it keeps the enclosing struct comparable.
type JSON string

// MarshalJSON implements json.Marshaler.
func (j JSON) MarshalJSON() ([]byte, error) { return []byte(j), nil }

// UnmarshalJSON implements json.Unmarshaler.
func (j *JSON) UnmarshalJSON(text []byte) error {
	*j = JSON(text)
	return nil
}

// NoRoom returns the Failure that is stored instead of an answer when the namespace's quota for answers is used up.
func NoRoom(step string) *Failure {
	return &Failure{Step: step, Reason: "the flow is done, but its answer was not kept: answers have used up their half of the namespace's quota for payloads"}
}

// ErrUnknown is returned by a Store that has nothing for a caller.
var ErrUnknown = errors.New("no such answer")

// Store holds answers so that every process can read them.
type Store interface {
	// Answer returns the answer for a caller, or ErrUnknown.
	Answer(ctx context.Context, c flow.Caller) (Answer, error)
	// Accept records that the caller's event was accepted.
	Accept(ctx context.Context, c flow.Caller) error
	// Accepted returns nil if Accept was called for c, and ErrUnknown if not. Call Answer first: once c has an answer, Accepted may return
	// either result.
	Accepted(ctx context.Context, c flow.Caller) error
}

// Limits on the length of a token. 22 base64 characters hold 128 bits.
const (
	minToken = 22
	maxToken = 128
)

const tokenAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// NewToken returns a random token.
func NewToken() string { return rand.Text() }

// CheckToken validates a client-chosen token. The error does not include the token.
func CheckToken(token string) error {
	if len(token) < minToken || len(token) > maxToken || strings.Trim(token, tokenAlphabet) != "" {
		return fmt.Errorf("want a random token of %d to %d letters, digits, - and _, such as a UUID", minToken, maxToken)
	}
	return nil
}

// Of returns the Caller identified by a token in a namespace.
func Of(namespace, token string) flow.Caller {
	sum := sha256.Sum256([]byte(namespace + "/" + token))
	return flow.Caller{Namespace: namespace, ID: hex.EncodeToString(sum[:20])}
}
