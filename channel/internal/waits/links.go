package waits

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// This file has the URLs to which late answers are posted, for steps and workflows alike. It knows nothing of the waits behind them.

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

	// RunLinksAttribute of a stored run has the join.Keys of the answers that it may still get.
	RunLinksAttribute = "sidesteplinks"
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
	errLinkLost      = fmt.Errorf("the run was lost or dropped: %w", ErrLinkOver)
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

// LinksOfRun returns the keys of the answers that a stored run may still get. Any sender can write the attribute, so e must be
// known to be such a run.
func LinksOfRun(e *event.Event) join.Keys { return join.Keys(e.Get(RunLinksAttribute)) }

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
	req.Event, req.Fields = req.Event.With(event.Attribute{Name: LinkAttribute, Value: u.Text}), LinkTermHeaders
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

// maskedPiece is the length from which a piece of a link's token is masked. No word of an error is so long and in the token
// by chance.
const maskedPiece = 8

// Mask returns a step's error without the token of its link, since viewers of events read errors and must not be able
// to answer. It masks pieces too: the error may be cut off within the token, or have it wrapped over lines.
func (u LinkURL) Mask(text []byte) []byte {
	token := []byte(u.token)
	masked := make([]byte, 0, len(text))
	for len(text) > 0 {
		n := 0
		for n < len(text) && bytes.Contains(token, text[:n+1]) {
			n++
		}
		if n >= maskedPiece {
			masked, text = append(masked, "xxxxx"...), text[n:]
		} else {
			masked, text = append(masked, text[0]), text[1:]
		}
	}
	return masked
}

// LinkOffer is the link of one attempt.
type LinkOffer struct {
	Key  join.Key
	Wait LinkWait
	// Settled: the event has come twice, and its first copy has begun the wait or ended it.
	Settled bool
}

// Offer opens a link before it is handed out, unless a copy of its event has. It completes l.
func (links *Links) Offer(ctx context.Context, view *flow.View, s *flow.Step, l *LinkOffer, within time.Duration) error {
	earlier, err := links.Wait(ctx, l.Key)
	if err != nil {
		return err
	}
	v, err := links.verdict(ctx, s, l.Key)
	if err == nil && v.State == linkUnused { // the step is called again, as after a crash, and may say 202 this time
		v = linkVerdict{}
		err = links.putVerdict(ctx, s, l.Key, v)
	}
	// After an edit, an earlier answer or copy of the event is still in the journal of the step's former subscription.
	if host := earlier.host(view); host != nil && (!host.Removed() || v.State != LinkOpen) {
		l.Wait = *earlier
	}
	if l.Settled = v.State != LinkOpen || !l.Wait.Until.IsZero(); err != nil || l.Settled {
		return err
	}
	return links.PutWait(ctx, l.Key, &l.Wait, within)
}

// IsPromise reports whether a step that answers late has said that its answer will come.
func IsPromise(res *egress.Result) bool { return res.Err == nil && res.Status == http.StatusAccepted }

// LinkTermHeaders are the headers of a 202 in which a step sets the terms of its link: see ReadTerms.
var LinkTermHeaders = []string{"sidestep-answer-within", "sidestep-answer-choices", "sidestep-answer-text"}

// ReadTerms reads the terms that the step s has set in its 202, and returns how long the wait lasts. Choices that cannot be read
// are an error, as the link would take any answer.
func (links *Links) ReadTerms(s *flow.Step, maxWithin time.Duration, res *egress.Result, n *LinkWait) (within time.Duration, err error) {
	var fields [3]string
	copy(fields[:], res.Fields)
	if within = maxWithin; fields[0] != "" {
		if promised, err := notation.ParseDuration(fields[0]); err == nil && promised > 0 {
			within = min(within, promised)
		} else if links.Logger.MayWarn(s.UID) {
			links.Logger.Warn("a step's Sidestep-Answer-Within cannot be read, so its events wait for as long as its annotation says: want a time such as 90s, 2h or 3d",
				"subscription", s.FullName(), "step", s.StepName(), "value", fmt.Sprintf("%.64s", fields[0]))
		}
	}
	if n.Choices, err = notation.ParseChoices(fields[1]); err != nil {
		return 0, fmt.Errorf("%w: Sidestep-Answer-Choices: %w", egress.ErrReply, err)
	}
	if n.Text, err = url.PathUnescape(fields[2]); err != nil {
		n.Text = fields[2] // as in "10% off"
	}
	n.Text = strings.ToValidUTF8(n.Text[:min(len(n.Text), maxLinkText)], "")
	return within, nil
}
