package flow

import (
	"cmp"
	"encoding/base64"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/scope"
	"github.com/sidestep-dev/sidestep/internal/webhook"
)

// Workflow is a step that the dispatcher interprets, defined by an Open Workflow Specification file. A run keeps the Definition
// that it started with, but always uses the current values of the other fields.
type Workflow struct {
	// Definition is the file as JSON.
	Definition string
	// Broker is the channel ("namespace/name") that receives emitted events. If it is empty, they are discarded.
	Broker string `json:",omitempty"`
	// Listens selects the Broker events that runs may wait for; see KeepListens.
	Listens []Listen `json:",omitempty"`
	// Targets are the steps and flows that "call: event" may name.
	Targets map[string]Destination `json:",omitempty"`
	// Unrepeatable is the sorted list of Targets that must be called at most once. It overrides the settings of the workflow tasks that
	// call them.
	Unrepeatable []string `json:",omitempty"`
	// Refusals holds the reasons why the Broker or a target refuses this workflow's events, keyed by channel ("namespace/name").
	Refusals map[string]string `json:",omitempty"`
	// Hosts lists the hosts that the workflow may call, as names or *.domain. An entry without a port allows ports 80 and 443.
	Hosts []string `json:",omitempty"`
	// Wakes says how to start the scaled-to-zero Services that the workflow calls over HTTP. It maps a "host:port" from Hosts to a value
	// for egress.Target.Wake.
	Wakes map[string]string `json:",omitempty"`
}

// Webhook specifies the signature scheme of incoming requests and the name of the Secret that verifies them.
type Webhook = webhook.Spec

// IsWorkflow reports whether the events of the channel start runs of a Workflow.
func (c *Channel) IsWorkflow() bool {
	return len(c.Subscriptions) > 0 && c.Subscriptions[0].Workflow != nil
}

// WorkflowID returns a run's $workflow.id, or "" if s is not a workflow. It uses only the Subscription, so that it still works after the
// workflow is removed.
func (s *Subscription) WorkflowID(r Run) string {
	if s == nil || s.Workflow == nil {
		return ""
	}
	return r.Key(scope.Of(s.FullName(), s.Name), "")
}

// AnswerSubject returns the subject attribute for a workflow's answer to e. That is normally the id of the event that started the run. But
// if this flow or an outer one lists "subject" in Channel.Carry, the answer keeps the incoming subject.
func AnswerSubject(c *Channel, e *event.Event) string {
	subject := new(event.Event).Inherit(e, c.Carry).Get("subject")
	for outer := ContextIn(e).Returns; subject == "" && outer != ""; {
		var to Return
		to, outer = outer.Pop()
		subject = (&event.Event{Attributes: to.Carried}).Get("subject")
	}
	return cmp.Or(subject, RunOf(e).ID)
}

// StoredRunType is the type of an event whose data is the state of an unfinished workflow run. Such an event keeps the id, source
// and Context of the original event that started the run, so it is queued, moved and dead-lettered just like the original.
const StoredRunType = "dev.sidestep.run"

// sealAttribute holds the signature of a stored run. A run's state must not be forgeable, because it determines which calls are made.
const sealAttribute = "sidestepseal"

func sealedText(c *Channel, e *event.Event) string {
	digest, workflow := Digest(e), c.LogName()
	if c.Closed && c.IsWorkflow() { // c holds the runs of a removed workflow, so use that workflow's name
		workflow = c.Subscriptions[0].FullName()
	}
	return "run " + workflow + " " + RunOf(e).Entry + " " + string(digest[:])
}

// StoreRun wraps the state of an unfinished workflow run in a signed event, which can be stored in a log. That event keeps the id, source
// and attributes of e.
func (s *Signer) StoreRun(c *Channel, e *event.Event, state []byte) *event.Event {
	stored := ContextOf(e).On(&event.Event{
		SpecVersion: e.SpecVersion, ID: e.ID, Source: e.Source, Type: StoredRunType, DataContentType: "application/json",
		Attributes: e.Attributes, Transport: e.Transport, Data: state,
	})
	return stored.With(event.Attribute{Name: sealAttribute, Value: base64.RawURLEncoding.EncodeToString(s.sign(e, sealedText(c, stored)))})
}

// IsStoredRun reports whether e is a saved workflow run of this channel, by verifying the signature that StoreRun added.
func (s *Signer) IsStoredRun(c *Channel, e *event.Event) bool {
	seal, err := base64.RawURLEncoding.DecodeString(e.Get(sealAttribute))
	return err == nil && s.signed(seal, e, sealedText(c, e))
}

// SameState reports whether two events of one workflow run hold the same saved state. It is also true if neither has any state yet.
func SameState(a, b *event.Event) bool { return a.Get(sealAttribute) == b.Get(sealAttribute) }

// SealOf returns the signature that StoreRun put on a saved workflow run. It changes whenever the run's state does.
func SealOf(e *event.Event) string { return e.Get(sealAttribute) }

// SealDefinition signs a workflow definition for storage. A definition determines which calls are made, so it must not be forgeable.
func (s *Signer) SealDefinition(of *Step, definition string) []byte {
	seal := s.sign(new(event.Event), "definition "+of.FullName()+" "+definition)
	return []byte(base64.RawURLEncoding.EncodeToString(seal) + " " + definition)
}

// OpenDefinition undoes SealDefinition. It returns "" unless one of our keys has signed the text for this workflow.
func (s *Signer) OpenDefinition(of *Step, sealed []byte) string {
	text, definition, _ := strings.Cut(string(sealed), " ")
	seal, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || !s.signed(seal, new(event.Event), "definition "+of.FullName()+" "+definition) {
		return ""
	}
	return definition
}

// addWorkflow adds to r the logs that w can publish to: those of its Broker and of its targets.
func (r *reach) addWorkflow(w *Workflow) {
	if w.Broker != "" {
		r.logs[w.Broker] = true
	}
	for _, to := range w.Targets {
		if to.Channel != "" {
			r.logs[to.Channel] = true
		}
	}
}
