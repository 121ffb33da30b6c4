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

// This file creates links, the URLs to which late answers are posted. Steps and workflows both use them.

const (
	// LateAnswerPath is the path prefix of all answer links. No channel's path starts with it, so it can be exposed separately.
	LateAnswerPath = "/_answer/"
	// LinkAttribute is the event attribute that carries the link to the step.
	LinkAttribute = "answerlink"
	// ChoiceAttribute is the event attribute that carries a person's choice to the following steps.
	ChoiceAttribute = notation.ChoiceAttribute
	// PlainAnswerType is the type of an answer that was posted without a CloudEvent.
	PlainAnswerType = "dev.sidestep.answer"
	// ChoiceType is the internal event type of an answer that only picks one of the options that the step offered, such as "approve".
	ChoiceType = "dev.sidestep.choice"

	// RunLinksAttribute is the attribute in which a stored run lists the join.Keys of its outstanding answers.
	RunLinksAttribute = "sidesteplinks"
	// maxLinkText limits the message that a step supplies for its link's web page, in bytes.
	maxLinkText = 2000
)

// LinkState is the state of the wait for a late answer.
type LinkState string

// Link states. An answered link becomes LinkOver after a day.
const (
	LinkOpen      LinkState = ""
	LinkAnswered  LinkState = "answered"
	LinkCancelled LinkState = "cancelled"
	LinkOver      LinkState = "over" // timed out, ended by an operator, or the step answered immediately or failed
)

// Errors returned for requests to links.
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

// Links issues and closes links, and keeps their state in the payload store. Each store access times out after
// engine.PublishHorizon. Links implements engine.Links.
type Links struct {
	Claims *payload.Claims // nil disables links
	Tables *flow.Tables
	Logger *engine.Warner
	// AnswerBase returns the current base URL for links, from flow.Tuning.
	AnswerBase func() string
}

// LinkKey returns the key under which a workflow's run waits for the answer to one of its calls.
func LinkKey(c flow.Caller) join.Key { return join.KeyOf(c.Namespace, c.ID) }

// LinksOfRun returns the keys of the answers that the stored run e waits for. The caller must first verify that e really is a
// stored run, because any sender can forge the attribute that holds the keys.
func LinksOfRun(e *event.Event) join.Keys { return join.Keys(e.Get(RunLinksAttribute)) }

// LinkURL is the link that is sent to a step with a request. It implements engine.Link.
type LinkURL struct {
	Text  string
	token string
}

// URL returns the signed callback URL to which step s can post its answer later. Do not change the case of key: needsWaitNote uses it to
// tell current URLs (upper case) from those of older releases (lower case).
func (links *Links) URL(s *flow.Step, key string) LinkURL {
	token := links.Claims.Room().Token(key + s.UID)
	return LinkURL{Text: cmp.Or(links.AnswerBase(), links.Claims.LinkBase()) + LateAnswerPath + token, token: token}
}

// Attach adds the callback URL to the request's event. It also makes the client keep the response headers with which a step
// configures its callback.
func (u LinkURL) Attach(req *egress.Request) {
	req.Event, req.Fields = req.Event.With(event.Attribute{Name: LinkAttribute, Value: u.Text}), LinkTermHeaders
}

// Detach removes the callback URL from a step's reply event and error text, in case the step echoed it.
func (u LinkURL) Detach(res egress.Result) egress.Result {
	if res.Reply != nil {
		res.Reply = res.Reply.Drop(LinkAttribute)
	}
	if len(res.Body) > 0 {
		res.Body = u.Mask(res.Body)
	}
	return res
}

// maskedPiece is the length of the shortest token fragment that Mask hides. It is long enough to avoid accidental matches.
const maskedPiece = 8

// Mask hides the link's token in a step's error text, because users who can view errors must not be able to answer. It also hides
// fragments, since the token may be truncated or wrapped across lines.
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

// LinkOffer is the state of the answer link that is sent with one call to a step.
type LinkOffer struct {
	Key  join.Key
	Wait LinkWait
	// Settled means that this event is a duplicate, and the original is already waiting for the answer or has finished waiting.
	Settled bool
}

// Offer opens the link l.Key before step s is called. If a duplicate of the event already used the link, Offer sets l.Settled instead.
func (links *Links) Offer(ctx context.Context, view *flow.View, s *flow.Step, l *LinkOffer, within time.Duration) error {
	earlier, err := links.Wait(ctx, l.Key)
	if err != nil {
		return err
	}
	return links.offerAfter(ctx, view, s, l, within, earlier)
}

// offerAfter is Offer for a caller that has loaded the link's wait note, which may be nil.
func (links *Links) offerAfter(ctx context.Context, view *flow.View, s *flow.Step, l *LinkOffer, within time.Duration, earlier *LinkWait) error {
	v, err := links.verdict(ctx, s, l.Key)
	if err == nil && v.State == linkUnused { // reopen: the step is called again, e.g. after a crash, and may return 202 this time
		v = linkVerdict{}
		err = links.putVerdict(ctx, s, l.Key, v)
	}
	// An earlier attempt at this call may have recorded at which step the event waits. Keep that step even if the flow was edited since,
	// because the answer or a copy of the event may already be in its journal.
	if host := earlier.host(view); host != nil && (!host.Removed() || v.State != LinkOpen) {
		l.Wait = *earlier
	}
	if l.Settled = v.State != LinkOpen || !l.Wait.Until.IsZero(); err != nil || l.Settled {
		return err
	}
	return links.PutWait(ctx, l.Key, &l.Wait, within)
}

// IsPromise reports whether the step responded with 202, which promises a late answer.
func IsPromise(res *egress.Result) bool { return res.Err == nil && res.Status == http.StatusAccepted }

// LinkTermHeaders are the headers of a 202 response with which a step sets its answer link's timeout, choices and text.
var LinkTermHeaders = []string{"sidestep-answer-within", "sidestep-answer-choices", "sidestep-answer-text"}

// ReadTerms parses the LinkTermHeaders of a step's 202 response into n, and returns the wait's duration. Malformed choices are an
// error, because ignoring them would let the link accept any answer.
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
		n.Text = fields[2] // not percent-encoded, e.g. "10% off"
	}
	n.Text = strings.ToValidUTF8(n.Text[:min(len(n.Text), maxLinkText)], "")
	return within, nil
}
