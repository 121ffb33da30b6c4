package waits

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// This file has the URLs to which late answers are posted, for steps and workflows alike. It knows nothing of the waits behind them.
//
//	links.go  how a link is made, and goes out with a call; mask.go keeps it out of errors
//	offer.go  how it is opened, and the terms that a 202 sets
//	notes.go  how it stands, as any dispatcher can read in the payload store

const (
	// LateAnswerPath begins the paths of the links. No namespace can have this name, so that it can be published alone.
	LateAnswerPath = "/_answer/"
	// LinkAttribute has the link.
	LinkAttribute = "answerlink"
	// ChoiceAttribute has the choice that a person has made, on the event that then goes on.
	ChoiceAttribute = notation.ChoiceAttribute
	// PlainAnswerType is the type of an answer that was posted without a CloudEvent.
	PlainAnswerType = "dev.sidestep.answer"
	// ChoiceType is the type of an answer that is only a choice, on its way to its event.
	ChoiceType = "dev.sidestep.choice"

	// RunAttribute of a stored run has the join.Keys of the answers that it may still get.
	RunAttribute = "sidesteplinks"
	// maxLinkText limits a step's text for the page of its link, in bytes.
	maxLinkText = 2000
)

// LinkState is the state of the wait for a late answer.
type LinkState string

// The states. A day after its answer, a link is LinkOver.
const (
	LinkOpen      LinkState = ""
	LinkAnswered  LinkState = "answered"
	LinkCancelled LinkState = "cancelled"
	LinkOver      LinkState = "over" // time was up, the step has answered at once or failed, or the wait was ended by hand
)

// Errors of links.
var (
	ErrNoLink        = errors.New("this is no link to answer with, or not all of one")
	ErrLinkGone      = errors.New("the step that waited for this answer was removed")
	ErrLinkAway      = errors.New("the flow that waits for this answer is being changed, or was deleted; the link works if the flow is applied again")
	ErrLinkUnknown   = errors.New("the payload store is away or full, and it is not known whether the flow waits for this answer")
	ErrLinkAnswered  = errors.New("this was answered already; the first answer counts")
	ErrLinkOver      = errors.New("the flow no longer waits for this answer")
	ErrLinkCancelled = fmt.Errorf("this was cancelled: %w", ErrLinkOver)
	ErrLinkLost      = fmt.Errorf("the run was lost or dropped: %w", ErrLinkOver)
	ErrNoDeadline    = errors.New("this link cannot be given more time: its step has not said 202 yet, or an older release has made it")
)

// Links issues and closes links, and keeps their state in the payload store. Each access to that takes PublishHorizon at most.
// It implements engine.Links.
type Links struct {
	Claims *payload.Claims // nil: there are no links
	Tables *flow.Tables
	Logger *engine.Warner
	// AnswerBase returns the current value of that setting of engine.Tuning.
	AnswerBase func() string
}

// LinkKey returns the key under which a workflow's run waits for the answer to one of its calls.
func LinkKey(c flow.Caller) join.Key { return join.KeyOf(c.Namespace, c.ID) }

// LinkOfRun returns the keys of the answers that a stored run may still get. Any sender can write the attribute, so e must be
// known to be such a run.
func LinkOfRun(e *event.Event) join.Keys { return join.Keys(e.Get(RunAttribute)) }

// LinkURL is a link as it goes out with an attempt. It implements engine.Link.
type LinkURL struct {
	Text  string
	token string
}

// URL returns the link with a key, as that is written in its event, for a wait at s.
func (links *Links) URL(s *flow.Step, key string) LinkURL {
	token := links.Claims.Room().Token(key + s.UID)
	return LinkURL{Text: cmp.Or(links.AnswerBase(), links.Claims.LinkBase()) + LateAnswerPath + token, token: token}
}

// Attach gives the request's event the link, and asks for the headers with the terms.
func (u LinkURL) Attach(req *egress.Request) {
	req.Event, req.Fields = req.Event.With(event.Attribute{Name: LinkAttribute, Value: u.Text}), TermFields
}

// Detach removes the link from an answer or an error.
func (u LinkURL) Detach(res egress.Result) egress.Result {
	if res.Reply != nil {
		res.Reply = res.Reply.Drop(LinkAttribute)
	}
	if len(res.Body) > 0 {
		res.Body = u.Mask(res.Body)
	}
	return res
}
