package flow

import (
	"cmp"
	"encoding/base64"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/scope"
	"github.com/sidestep-dev/sidestep/internal/webhook"
)

// Workflow is a step that the dispatcher interprets: a file of the Open Workflow Specification. A run keeps the Definition with
// which it began, and always has the other fields as they are now.
type Workflow struct {
	// Definition is the file as JSON.
	Definition string
	// Broker is the channel, "namespace/name", that gets emitted events; "": they go nowhere.
	Broker string `json:",omitempty"`
	// Listens choose the events of Broker that runs may wait for: see KeepListens.
	Listens []Listen `json:",omitempty"`
	// Targets are the steps and flows that "call: event" may name.
	Targets map[string]Destination `json:",omitempty"`
	// Unrepeatable has the sorted names of the Targets that are called at most once, whatever their tasks say.
	Unrepeatable []string `json:",omitempty"`
	// Refusals say why the channel of the Broker or of a target takes no events of the workflow, by "namespace/name".
	Refusals map[string]string `json:",omitempty"`
	// Hosts may be called: each is a host name or *.domain, with a port or else for the ports 80 and 443.
	Hosts []string `json:",omitempty"`
}

// Webhook has the Scheme by which posts are signed, and the name of their Secret.
type Webhook = webhook.Spec

// IsWorkflow reports whether the events of the channel start runs of a Workflow.
func (c *Channel) IsWorkflow() bool {
	return len(c.Subscriptions) > 0 && c.Subscriptions[0].Workflow != nil
}

// WorkflowID returns the $workflow.id of a run at s, or "" unless s is a workflow. It needs no Step, as the runs of a removed
// workflow have none, or one in another channel.
func (s *Subscription) WorkflowID(r Run) string {
	if s == nil || s.Workflow == nil {
		return ""
	}
	return r.Key(scope.Of(s.FullName(), s.Name), "")
}

// AnswerSubject returns the subject of a workflow's answer to e: the one that its channel or an outer flow carries, or else
// the id of the run.
func AnswerSubject(c *Channel, e *event.Event) string {
	subject := new(event.Event).Inherit(e, c.Carry).Get("subject")
	for outer := ContextIn(e).Returns; subject == "" && outer != ""; {
		var to Return
		to, outer = outer.Pop()
		subject = (&event.Event{Attributes: to.Carried}).Get("subject")
	}
	return cmp.Or(subject, RunOf(e).ID)
}

// StoredRunType is the type of an event whose data is a workflow's run on its way. It has the id, source and Context of
// the event that has started the run, and so waits, moves and fails like that.
const StoredRunType = "dev.sidestep.run"

// sealAttribute has the signature of a stored run. A run's data says which calls to make, and must be our own.
const sealAttribute = "sidestepseal"

func sealedText(c *Channel, e *event.Event) string {
	digest, workflow := Digest(e), c.LogName()
	if c.Closed && c.IsWorkflow() { // it holds the runs of a removed workflow, whose name its subscription has
		workflow = c.Subscriptions[0].FullName()
	}
	return "run " + workflow + " " + RunOf(e).Entry + " " + string(digest[:])
}

// StoreRun returns e as a stored run of the channel's workflow, with the state as its data.
func (s *Signer) StoreRun(c *Channel, e *event.Event, state []byte) *event.Event {
	stored := ContextOf(e).On(&event.Event{
		SpecVersion: e.SpecVersion, ID: e.ID, Source: e.Source, Type: StoredRunType, DataContentType: "application/json",
		Attributes: e.Attributes, Transport: e.Transport, Data: state,
	})
	return stored.With(event.Attribute{Name: sealAttribute, Value: base64.RawURLEncoding.EncodeToString(s.sign(e, sealedText(c, stored)))})
}

// IsStoredRun reports whether StoreRun has made e for this channel, with one of our keys.
func (s *Signer) IsStoredRun(c *Channel, e *event.Event) bool {
	seal, err := base64.RawURLEncoding.DecodeString(e.Get(sealAttribute))
	return err == nil && s.signed(seal, e, sealedText(c, e))
}

// SameState reports whether two events of one run have it at the same point: stored with the same data, or not begun.
func SameState(a, b *event.Event) bool { return a.Get(sealAttribute) == b.Get(sealAttribute) }

// SealOf returns the signature of a stored run, which differs for each state.
func SealOf(e *event.Event) string { return e.Get(sealAttribute) }

// SealDefinition returns a definition of a workflow with our signature, as it says which calls to make.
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

// addWorkflow adds the logs in which a run may store events.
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
