package flow

import (
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// Context is the state of one run of a flow. It is attached to the incoming event, passed from each step's input to its answer,
// and stored with every record. Steps do not see it. For most events only Run is set.
type Context struct {
	// Run identifies the run.
	Run Run
	// Caller is the client that wants the flow's answer.
	Caller Caller
	// Origin refers to the stored data of the flow's original event; see Channel.Carry.
	Origin Origin
	// Joins says which branch the event is in, for each enclosing Parallel that merges the answers of its branches.
	Joins join.Tickets
	// Takers records which step of a Parallel's branch accepted the event and will answer by callback. The merged event needs that step's
	// name, even if the Parallel is edited before the answer arrives.
	Takers join.Takers
	// Joined marks an event that a join has produced by merging others, and holds that event's id. The event may reach the same join again,
	// for example as a resent dead letter. The mark keeps it from being merged twice.
	Joined string
	// Late is set while the event is at a step that answers by callback.
	Late LateAnswer
	// ChosenAt lists the approval steps at which a person has decided on this event. Each step's UID is preceded by a space.
	ChosenAt string
	// Returns is the call stack of nested flows. It says where the event continues when an inner flow ends.
	Returns Returns
	// Returning marks a dead letter whose nested flow finished without an answer, but could not return because the calling step was gone.
	// When the dead letter is resent, we retry only the return, and do not call the last step again.
	Returning bool
	// Unverified is set if the stored Context's signature could not be verified. All other fields except Run are then empty.
	Unverified *Unverified
}

// WasChosenAt reports whether a person has decided on this event at the approval step s.
func (c Context) WasChosenAt(s *Step) bool {
	return c.ChosenAt != "" && strings.Contains(c.ChosenAt+" ", " "+s.UID+" ")
}

// LateAnswer is the state that an event keeps while it waits for its step to answer by callback:
//
//   - Key identifies the callback URL.
//   - Steps is the flow's version when the step was called.
//   - Replies is how many more times the event may go through a Broker. This limit stops endless loops.
type LateAnswer struct{ Key, Steps, Replies string }

// Caller identifies a client that wants a flow's answer. The zero value means that there is no such client.
type Caller struct {
	// Namespace is the namespace of the channel that accepted the event.
	Namespace string
	// ID is a hash of the caller's token, so that records do not reveal the token.
	ID string
	// Named is true if the client supplied the token that it will fetch the answer with, rather than getting one in our response. Such a
	// client can fetch the answer even if our response is lost.
	Named bool
	// Workflow is true if the caller is a workflow run. The run may be suspended while it waits, so we must wake it when the answer is
	// ready.
	Workflow bool
}

// Origin says where the payload store keeps the data of the event that entered the flow. Owner is the channel that owns the payload, and
// Claim is the payload's signed name. The zero value means that there is no such payload.
type Origin struct{ Owner, Claim string }

// StatedOrigin reads from a record's context header where the data of the flow's original event is stored. It does not check the header's
// signature. That is safe because Origin.Claim, which names the data, is signed separately.
func StatedOrigin(rec *backend.Record) Origin {
	text, _, _ := strings.Cut(HeaderValue(rec, ContextHeader), ";")
	values, _ := url.ParseQuery(text) // a malformed header yields an empty Origin
	return Origin{Owner: values.Get("owner"), Claim: values.Get("origin")}
}

// ContextHeader carries an event's Context in a record, or in a request from one dispatcher to another:
//
//	sidestep-context: <fields, as in the query of a URL>;<base64 mac>
//
// The header decides which client gets an answer, so it is signed together with the event's id and source. In a request, the signature
// also covers the flow's namespace. Otherwise a flow's author, who can see such requests, could reuse the header in another namespace.
//
// Unknown fields are ignored. Records store Context.Run in a separate header.
const ContextHeader = "sidestep-context"

// ContextOf returns the Context of an event.
func ContextOf(e *event.Event) Context { return *ContextIn(e) }

// ContextIn is like ContextOf but avoids the copy, for use on hot paths. The result must not be modified.
func ContextIn(e *event.Event) *Context {
	if c, ok := e.Context().(*Context); ok {
		return c
	}
	return &noContext
}

var noContext Context

// On returns a copy of e with the Context c, or e itself if its Context already equals c.
func (c Context) On(e *event.Event) *event.Event {
	if e == nil || *ContextIn(e) == c {
		return e
	}
	attached := c // copy here: taking &c would allocate even on the early return
	return e.WithContext(&attached)
}

// Attach sets e's Context to c, in place. e must not be shared yet.
func (c Context) Attach(e *event.Event) { e.SetContext(&c) }

// OnlyRun returns a Context that keeps only c's Run.
func (c Context) OnlyRun() Context { return Context{Run: c.Run} }

// PassContext copies the Context from the input of step s ("got") to its answer, and returns the answer. It resets the fields that applied
// only to the input.
func PassContext(s *Step, got, answer *event.Event) *event.Event {
	before := ContextIn(got)
	if s.exit == "" && before.ChosenAt == "" && before.Joined == "" && before.Run.Round == 0 {
		return answer.WithContextOf(got) // the common case: the answer stays in the flow, and nothing needs resetting
	}
	c := *before
	if !c.WasChosenAt(s) {
		c.ChosenAt = "" // the answer is a new event, so forget decisions made at other approval steps
	}
	c.Joined = ""
	switch c.Run.Round = 0; {
	case s.exit == "", s.takesPart(c.Joins):
	// The event entered this Parallel before it had a join, so the branches' answers are not merged. They travel on as separate events, and
	// each needs its own idempotency keys.
	case s.JoinsAnswer() && !s.IsJoined(got):
		c.Run = c.Run.Within(s.IdentityFor(c.Run.Way))
	default:
		c.Run = c.Run.After(s)
	}
	return c.On(answer)
}

// PassInside copies the Context from a step's input to its answer, and treats the answer as staying in the flow. Use it in place of
// PassContext after a flow edit. The step's configuration may then say that the answer leaves the flow, although this event has steps left.
func PassInside(got, answer *event.Event) *event.Event {
	c := ContextOf(got)
	c.ChosenAt, c.Joined, c.Run.Round = "", "", 0
	return c.On(answer)
}

// WithoutCaller returns e with a Context that has no Caller.
func WithoutCaller(e *event.Event) *event.Event {
	c := ContextOf(e)
	c.Caller = Caller{}
	return c.On(e)
}

// Detached returns e cut off from everything that waits for its result. Its answer then goes to no client, calling flow or join.
func Detached(e *event.Event) *event.Event {
	c := ContextOf(e)
	c.Caller, c.Returns, c.Joins, c.Takers = Caller{}, "", "", ""
	return c.On(e)
}

// ContextSize returns how many bytes the Context of e takes in a record, at most.
func ContextSize(e *event.Event) int {
	c, ok := e.Context().(*Context) // avoid ContextOf, whose copy would allocate on every call
	switch {
	case !ok:
		return 0
	case *c == c.OnlyRun():
		return c.Run.size()
	}
	const nameAndMAC = 128
	return c.Run.size() + nameAndMAC + len(c.encode(InRecord))
}

// fields maps the keys in a ContextHeader to the string fields of c.
func (c *Context) fields() map[string]*string {
	return map[string]*string{
		"namespace": &c.Caller.Namespace, "caller": &c.Caller.ID,
		"owner": &c.Origin.Owner, "origin": &c.Origin.Claim,
		"joins": (*string)(&c.Joins), "takers": (*string)(&c.Takers), "returns": (*string)(&c.Returns),
		"link": &c.Late.Key, "steps": &c.Late.Steps, "replies": &c.Late.Replies, "chosen": &c.ChosenAt, "joined": &c.Joined,
	}
}

func (c *Context) encode(scope string) string {
	values := url.Values{}
	if scope != InRecord && c.Run != (Run{}) {
		values.Set("run", c.Run.encode())
	}
	for name, text := range c.fields() {
		if *text != "" {
			values.Set(name, *text)
		}
	}
	if c.Caller.Named {
		values.Set("named", "1")
	}
	if c.Caller.Workflow {
		values.Set("workflow", "1")
	}
	if c.Returning {
		values.Set("returning", "1")
	}
	return values.Encode()
}

// InRecord is the scope to pass when signing or verifying the context header of a stored record. A signature is valid only in its own
// scope. Headers of HTTP requests use the flow's namespace as their scope.
const InRecord = ""

// signedText returns the text that the signature of a ContextHeader covers.
func signedText(scope, fields string) string {
	if scope == InRecord {
		return ContextHeader + fields
	}
	return "request " + scope + " " + fields
}

// AppendContext adds the headers with the Context of e, if it has one.
func (s *Signer) AppendContext(headers []backend.Header, e *event.Event, scope string) []backend.Header {
	c, ok := e.Context().(*Context)
	if !ok || *c == (Context{}) {
		return headers
	}
	if scope == InRecord && c.Run != (Run{}) {
		headers = append(headers, backend.Header{Name: runHeader, Value: c.Run.encode()})
	}
	switch {
	case scope == InRecord && *c == c.OnlyRun():
		return headers
	case c.Unverified != nil:
		return c.Unverified.appendTo(headers, e)
	}
	text := c.encode(scope)
	sum := base64.RawURLEncoding.EncodeToString(s.sign(e, signedText(scope, text)))
	return append(headers, backend.Header{Name: ContextHeader, Value: text + ";" + sum})
}

// ParseContext reads the value of the ContextHeader of e.
func (s *Signer) ParseContext(value string, e *event.Event, scope string) (Context, error) {
	text, sum, _ := strings.Cut(value, ";")
	mac, err := base64.RawURLEncoding.DecodeString(sum)
	if err != nil || !s.signed(mac, e, signedText(scope, text)) {
		return Context{}, fmt.Errorf("read header %s: %w", ContextHeader, ErrForged)
	}
	values, err := url.ParseQuery(strings.Clone(text)) // clone, because the HTTP server may reuse the memory of value
	if err != nil {
		return Context{}, fmt.Errorf("read header %s: %w", ContextHeader, err)
	}
	var c Context
	for name, text := range c.fields() {
		*text = values.Get(name)
	}
	c.Caller.Named, c.Caller.Workflow = values.Has("named"), values.Has("workflow")
	c.Returning = values.Has("returning")
	c.Run, _ = parseRun(values.Get("run")) // without a valid run field, the event starts a new run
	return c, nil
}
