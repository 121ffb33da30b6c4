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

// Context is the state of one run of a flow. It is attached to the event that enters, passes from each event to
// the step's answer, and is stored with every record. Steps do not see it. Most events have only their Run.
type Context struct {
	// Run identifies the run.
	Run Run
	// Caller is the client that wants the flow's answer.
	Caller Caller
	// Origin refers to the stored data of the event that entered: see Channel.Carry.
	Origin Origin
	// Joins say which parts the event is to contribute to the Parallels that it is in.
	Joins join.Tickets
	// Takers name the branches that owe these parts, where the answer comes later.
	Takers join.Takers
	// Joined is the id of an event that a join has made, where it could be taken for a part.
	Joined string
	// Late is set while the event is at a step that answers late.
	Late LateAnswer
	// ChosenAt has the UIDs of the steps at whose links people have let this very event go on, each after a space.
	ChosenAt string
	// Returns say where the event goes on after the flows that are steps of others.
	Returns Returns
	// Returning: the event's step has ended its flow without an answer, and only the innermost Return is left to do.
	Returning bool
	// Unverified stands in for all other fields but Run if they cannot be trusted; nil for nearly all.
	Unverified *Unverified
}

// WasChosenAt reports whether ChosenAt has a step.
func (c Context) WasChosenAt(s *Step) bool {
	return c.ChosenAt != "" && strings.Contains(c.ChosenAt+" ", " "+s.UID+" ")
}

// LateAnswer has the Key of an event's link, and the state that a task needs to go on once the answer has
// come: the Steps that the flow had, and how often the event may still go back to a Broker.
type LateAnswer struct{ Key, Steps, Replies string }

// Caller is a client that wants the answer of a flow. The zero value is nobody.
type Caller struct {
	// Namespace is the namespace of the channel that took the event.
	Namespace string
	// ID is a hash of the caller's token, so that records do not have the token.
	ID string
	// Named reports whether the caller has chosen the token, and so can ask for the answer after any failure.
	Named bool
	// Workflow: the caller is a workflow's run, which may have to be woken.
	Workflow bool
}

// Origin is a signed claim to a payload, and the channel that the claim was made for. The zero value is none.
type Origin struct{ Owner, Claim string }

// StatedOrigin returns the Origin in a record, without checking the signature of its Context. The claim has its own.
func StatedOrigin(rec *backend.Record) Origin {
	text, _, _ := strings.Cut(HeaderValue(rec, ContextHeader), ";")
	values, _ := url.ParseQuery(text) // else it has none
	return Origin{Owner: values.Get("owner"), Claim: values.Get("origin")}
}

// ContextHeader has the Context of an event, in a record or in a request from one dispatcher to another:
//
//	sidestep-context: <fields, as in the query of a URL>;<base64 mac>
//
// It is signed together with the event's id and source, as it decides which caller gets an answer. In a request it
// is also signed with the flow's namespace: the flow's author can read it, and must not use it elsewhere.
// Unknown fields are ignored. A record has the Run in a header of its own.
const ContextHeader = "sidestep-context"

// ContextOf returns the Context of an event.
func ContextOf(e *event.Event) Context { return *ContextIn(e) }

// ContextIn is ContextOf without the copy, for the questions of each hop. The Context must not be changed.
func ContextIn(e *event.Event) *Context {
	if c, ok := e.Context().(*Context); ok {
		return c
	}
	return &noContext
}

var noContext Context

// On returns e with the Context c; e itself if it has c already.
func (c Context) On(e *event.Event) *event.Event {
	if e == nil || *ContextIn(e) == c {
		return e
	}
	attached := c // so that c escapes to the heap only here
	return e.WithContext(&attached)
}

// Attach is On for an event that is not shared yet, and so needs no copy.
func (c Context) Attach(e *event.Event) { e.SetContext(&c) }

// OnlyRun returns c without all that belongs to the event's place in its flows.
func (c Context) OnlyRun() Context { return Context{Run: c.Run} }

// PassContext returns the answer of s to the event got, with the Context that it goes on with.
func PassContext(s *Step, got, answer *event.Event) *event.Event {
	before := ContextIn(got)
	if s.exit == "" && before.ChosenAt == "" && before.Joined == "" && before.Run.Round == 0 {
		return answer.WithContextOf(got) // as on each hop within a flow
	}
	c := *before
	if !c.WasChosenAt(s) {
		c.ChosenAt = "" // the answer is another event
	}
	c.Joined = ""
	switch c.Run.Round = 0; {
	case s.exit == "", s.takesPart(c.Joins):
	case s.JoinsAnswer() && !s.IsJoined(got): // the join is newer than the event, so each branch has an answer of its own
		c.Run = c.Run.Within(s.IdentityFor(c.Run.Way))
	default:
		c.Run = c.Run.After(s)
	}
	return c.On(answer)
}

// PassInside is PassContext for an answer that has yet to find its way, and may stay in the flow whatever step has made it.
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

// Detached returns e as an event that somebody else has answered for: to its caller, its outer flows and their joins.
func Detached(e *event.Event) *event.Event {
	c := ContextOf(e)
	c.Caller, c.Returns, c.Joins, c.Takers = Caller{}, "", "", ""
	return c.On(e)
}

// ContextSize returns how many bytes the Context of e takes in a record, at most.
func ContextSize(e *event.Event) int {
	c, ok := e.Context().(*Context) // not a copy, which would be allocated for each hop
	switch {
	case !ok:
		return 0
	case *c == c.OnlyRun():
		return c.Run.size()
	}
	const nameAndMAC = 128
	return c.Run.size() + nameAndMAC + len(c.encode(InRecord))
}

// fields names the texts of c in the header.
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

// InRecord is the scope of a ContextHeader in a record. In a request the scope is a namespace.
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
	values, err := url.ParseQuery(strings.Clone(text)) // value may be part of a server's buffer
	if err != nil {
		return Context{}, fmt.Errorf("read header %s: %w", ContextHeader, err)
	}
	var c Context
	for name, text := range c.fields() {
		*text = values.Get(name)
	}
	c.Caller.Named, c.Caller.Workflow = values.Has("named"), values.Has("workflow")
	c.Returning = values.Has("returning")
	c.Run, _ = parseRun(values.Get("run")) // without one, the event begins a run
	return c, nil
}
