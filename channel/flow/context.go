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
	// Takers names the Parallel branches that received the event and answer by callback. The join labels their answers with these names.
	Takers join.Takers
	// Joined is set on a join's merged event, to that event's id. If the event comes back to the join, it is not merged a second time.
	Joined string
	// Late is set while the event is at a step that answers by callback.
	Late LateAnswer
	// ChosenAt lists the approval steps at which a person has decided on this event. Each step's UID is preceded by a space.
	ChosenAt string
	// Returns is the call stack of nested flows. It says where the event continues when an inner flow ends.
	Returns Returns
	// Returning means that the inner flow ended without an answer, and the event only has to return to the outer flow.
	Returning bool
	// Unverified is set if the stored Context's signature could not be verified. All other fields except Run are then empty.
	Unverified *Unverified
}

// WasChosenAt reports whether ChosenAt contains s.
func (c Context) WasChosenAt(s *Step) bool {
	return c.ChosenAt != "" && strings.Contains(c.ChosenAt+" ", " "+s.UID+" ")
}

// LateAnswer is the state that an event keeps while it waits for its step's callback. Key identifies the callback URL. Steps is the flow's
// version when the step was called. Replies is how many more times the event may go through a Broker, which stops endless loops.
type LateAnswer struct{ Key, Steps, Replies string }

// Caller identifies a client that wants a flow's answer. The zero value means that there is no such client.
type Caller struct {
	// Namespace is the namespace of the channel that accepted the event.
	Namespace string
	// ID is a hash of the caller's token, so that records do not reveal the token.
	ID string
	// Named is true if the client chose the token for fetching the answer. It can then fetch the answer even if our response never reaches
	// it.
	Named bool
	// Workflow is true if the caller is a workflow run, which may need to be woken up.
	Workflow bool
}

// Origin says where the payload store keeps the data of the event that entered the flow. Owner is the channel that owns the payload, and
// Claim is the payload's signed name. The zero value means that there is no such payload.
type Origin struct{ Owner, Claim string }

// StatedOrigin returns where the data of the flow's original event is stored. It need not verify the record's context header, because the
// payload's name has its own signature.
func StatedOrigin(rec *backend.Record) Origin {
	text, _, _ := strings.Cut(HeaderValue(rec, ContextHeader), ";")
	values, _ := url.ParseQuery(text) // a malformed header yields an empty Origin
	return Origin{Owner: values.Get("owner"), Claim: values.Get("origin")}
}

// ContextHeader carries an event's Context in a record, or in a request from one dispatcher to another:
//
//	sidestep-context: <fields, as in the query of a URL>;<base64 mac>
//
// The header decides which client gets an answer, so it is signed together with the event's id and source. A flow's author can read the
// header of a request. To keep them from using it in another namespace, a request's signature also covers the flow's namespace. Unknown
// fields are ignored. Records store the Run in a separate header.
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

// Attach is like On, but modifies e in place. e must not be shared yet.
func (c Context) Attach(e *event.Event) { e.SetContext(&c) }

// OnlyRun returns a Context that keeps only c's Run.
func (c Context) OnlyRun() Context { return Context{Run: c.Run} }

// PassContext returns the answer of step s with a Context derived from that of the event that s received.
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

// PassInside returns a step's answer with the Context of the step's input. Unlike PassContext, it assumes that the answer stays in the
// flow. Use it after a flow edit, when the old step no longer tells where the answer goes.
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

// Detached returns e without the references to its waiting client, outer flows and joins, so that its answer reaches none of them.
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

// InRecord is the scope argument for signing the context header of a stored record. For an HTTP request, the scope is the namespace.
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
