package ingress

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Query parameters of a callback link. Options go in the URL because most systems that call back accept nothing else. Unknown
// parameters are ignored, since email clients add their own, but likely typos are rejected.
const (
	failedParameter = "failed"
	withinParameter = "within"
)

// linkRequest holds the parsed query parameters of a late-answer link.
type linkRequest struct {
	choice string
	failed bool
	within time.Duration
}

// linkPage holds the content that a link's HTML page shows below its status message.
type linkPage struct {
	text    string
	buttons []button
}

// button is a form button that posts to the page's own URL. query, if not empty, replaces the URL's query.
type button struct{ label, query string }

// lateAnswer serves the link that a step was given for its late answer. Only POST and PUT submit an answer. A GET just shows a
// page with a button, because email scanners open every link.
func (x *exchange) lateAnswer() answer {
	var page linkPage
	a, err := x.openLink(&page)
	switch {
	case errors.Is(err, channel.ErrLinkAnswered):
		a = answer{status: http.StatusOK, text: err.Error(), closing: x.unread}
	case err != nil:
		a = x.refuse(linkRefusal(err))
	}
	if !x.changes() || strings.Contains(x.request.Field("Accept"), "text/html") {
		a.text, a.page = page.render(a.text), true
	}
	return a
}

func (x *exchange) changes() bool {
	return x.request.Method() == http.MethodPost || x.request.Method() == http.MethodPut
}

func linkRefusal(err error) error {
	switch {
	case errors.Is(err, channel.ErrNoLink):
		return refusal{status: http.StatusNotFound, text: err.Error()}
	case errors.Is(err, channel.ErrLinkGone), errors.Is(err, channel.ErrLinkOver):
		return refusal{status: http.StatusGone, text: err.Error()}
	case errors.Is(err, channel.ErrNoDeadline):
		return refusal{status: http.StatusConflict, text: err.Error()}
	case errors.Is(err, channel.ErrLinkAway):
		return refusal{status: http.StatusServiceUnavailable, text: err.Error(), retryAfter: time.Minute}
	case errors.Is(err, flow.ErrLogMoved):
		return refusal{status: http.StatusServiceUnavailable, text: "the flow cannot be reached: " + err.Error() + "; try again", retryAfter: retryAfter}
	case errors.Is(err, channel.ErrLinkUnknown):
		return refusal{status: http.StatusServiceUnavailable, text: channel.ErrLinkUnknown.Error() + "; try again", retryAfter: retryAfterFull}
	}
	return err
}

func (x *exchange) openLink(page *linkPage) (answer, error) {
	x.unread = x.request.Length() < 0 || x.request.Length() > drained
	if x.AdmitLink != nil {
		if err := x.AdmitLink(); err != nil {
			return answer{}, err
		}
	}
	link, err := x.Dispatcher.OpenLink(x.request.Context(), x.request.Path())
	if err == nil {
		err = link.Err()
	}
	if err != nil {
		return answer{}, err
	}
	want, err := linkRequestOf(x.request.Query())
	if err == nil {
		err = x.checkChoice(link, want)
	}
	if err != nil {
		return answer{}, err
	}
	x.channel = link.Channel
	switch {
	case !x.changes():
		*page = linkPage{link.Text, want.buttons(link)}
		return answer{status: http.StatusOK, text: link.Step + " waits for your answer"}, nil
	case want.within > 0:
		until, err := x.Dispatcher.GiveTime(x.request.Context(), link, want.within)
		return answer{status: http.StatusOK, text: "the flow waits until " + until.UTC().Format(time.RFC3339), closing: x.unread}, err
	case want.failed:
		err := x.postFailure(link)
		return answer{status: http.StatusAccepted, text: "the failure is stored, and the event becomes a dead letter", closing: x.unread}, err
	}
	text := "the answer is stored, and the flow goes on"
	if link.Early() {
		text += " once " + link.Step + " has confirmed that it waits for one"
	}
	return answer{status: http.StatusAccepted, text: text}, x.postAnswer(link, want.choice)
}

// checkChoice rejects a callback that picks none of the step's declared choices. If the step declares none, every callback passes.
func (x *exchange) checkChoice(link *channel.Link, want linkRequest) error {
	named := link.Choices()
	switch {
	case named == nil:
		return nil
	case want.failed, want.within > 0, x.request.Length() > 0:
	case slices.Contains(named, want.choice), want.choice == "" && !x.changes():
		return nil
	}
	return onlyChoices(named)
}

func onlyChoices(named []string) error {
	return refusal{status: http.StatusBadRequest, text: "this link takes no body, and only these choices as ?answer=: " + strings.Join(named, ", ")}
}

func (want linkRequest) buttons(link *channel.Link) (all []button) {
	switch {
	case want.within > 0:
		return []button{{label: "Ask for more time"}}
	case want.failed:
		return []button{{label: "Report failure"}}
	case want.choice != "":
		return []button{{label: want.choice}}
	case link.Choices() == nil:
		return []button{{label: "Go on"}}
	}
	for _, c := range link.Choices() {
		all = append(all, button{c, url.Values{channel.ChoiceAttribute: {c}}.Encode()})
	}
	return all
}

// postAnswer stores an answer that was posted to a callback URL. The answer is the request body or, if that is empty, the URL's "answer"
// parameter.
func (x *exchange) postAnswer(link *channel.Link, chosen string) error {
	b, err := x.read()
	if err != nil {
		return err
	}
	defer b.free()
	e, err := x.event(b)
	plain, contentType := errors.Is(err, event.ErrNotCloudEvent), x.request.Field("Content-Type")
	switch {
	case plain && len(b.bytes) == 0 && !b.more:
		return x.Dispatcher.TryAnswer(x.request.Context(), link, link.Choice(chosen))
	case link.Choices() != nil:
		return onlyChoices(link.Choices())
	case plain && isPlainAnswer(contentType) && x.request.Field("Content-Encoding") == "":
		if isJSONAnswer(contentType) && !b.more && !json.Valid(b.bytes) {
			return refusal{status: http.StatusBadRequest, text: "the body is not JSON, although its Content-Type says so"}
		}
		if e = link.Plain(strings.Clone(contentType), b.bytes); b.more {
			e.Data = nil
		}
		if chosen != "" {
			e = e.With(event.Attribute{Name: channel.ChoiceAttribute, Value: strings.Clone(chosen)})
		}
	case plain:
		return refusal{
			status: http.StatusBadRequest,
			text:   "want the answer as a CloudEvent, as uncompressed JSON or a form with its Content-Type, or no body for the event to go on as it is",
		}
	case err != nil:
		return err
	case e.Type == link.Choice("").Type:
		return refusal{status: http.StatusBadRequest, text: "the type " + e.Type + " is Sidestep's own: post no body, with the choice as ?answer=TEXT"}
	}
	if err := x.fit(e, b); err != nil {
		return err
	}
	return x.Dispatcher.TryAnswer(x.request.Context(), link, e)
}

func isPlainAnswer(contentType string) bool {
	kind, _, err := mime.ParseMediaType(contentType)
	return isJSONAnswer(contentType) || err == nil && (kind == "application/x-www-form-urlencoded" || kind == "multipart/form-data")
}

func isJSONAnswer(contentType string) bool {
	kind, _, err := mime.ParseMediaType(contentType)
	return err == nil && (kind == "application/json" || strings.HasSuffix(kind, "+json"))
}

// postFailure reports a failure, with the beginning of the body as its reason.
func (x *exchange) postFailure(link *channel.Link) error {
	b, err := x.read()
	if err != nil {
		return err
	}
	defer b.free()
	const enough = 1 << 10
	reason := strings.ToValidUTF8(string(b.bytes[:min(len(b.bytes), enough)]), "")
	return x.Dispatcher.ReportFailure(x.request.Context(), link, strings.Join(strings.Fields(reason), " "))
}

// linkRequestOf parses the query of a link. Errors are of type refusal.
func linkRequestOf(query string) (want linkRequest, err error) {
	values, _ := url.ParseQuery(query) // on error, the valid parameters are still returned
	given := func(name string) bool { return values.Has(name) || strings.Contains("&"+query, "&"+name+"=") }
	bad := func(text string) (linkRequest, error) {
		return want, refusal{status: http.StatusBadRequest, text: text}
	}
	for name := range values {
		if meant := meantParameter(name, values.Get(name)); meant != "" && meant != name {
			return bad(fmt.Sprintf("the link has no parameter %q: did you mean %s?", name, meant))
		}
	}
	want = linkRequest{choice: values.Get(channel.ChoiceAttribute), failed: given(failedParameter)}
	if given(channel.ChoiceAttribute) && (!values.Has(channel.ChoiceAttribute) || !notation.IsChoice(want.choice)) {
		return bad("the answer in the link: want " + notation.ChoiceRule)
	}
	if v := values.Get(failedParameter); v != "" && v != "true" {
		return bad("want ?failed without a value, and the reason as the body")
	}
	if given(withinParameter) {
		if want.within, err = notation.ParseDuration(values.Get(withinParameter)); err != nil || want.within <= 0 {
			return bad("within in the link: want a time such as 90s, 2h or 3d")
		}
	}
	if want.failed && want.within > 0 || want.choice != "" && (want.failed || want.within > 0) {
		return bad("want only one of answer, failed and within in the link")
	}
	return want, nil
}

// meantParameter returns the query parameter that name probably misspells, or "". Typos matter: ignoring a misspelled "failed" would turn
// a failure into a success. Only one letter may differ, so that "mailid" does not match "failed".
func meantParameter(name, value string) string {
	name = strings.ToLower(name)
	if name == "fail" || name == "failure" || name == "error" && value != "" {
		return failedParameter
	}
	for _, known := range []string{channel.ChoiceAttribute, failedParameter, withinParameter} {
		if len(name) <= len(known)+1 && notation.EditDistance(name, known) <= 1 {
			return known
		}
	}
	return ""
}

// linkPolicy is the Content-Security-Policy of a link's page. It forbids external resources, scripts and framing.
const linkPolicy = "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

// render returns the page's HTML, with sentence at the top.
func (p *linkPage) render(sentence string) string {
	var rest strings.Builder
	if p.text != "" {
		rest.WriteString(`<blockquote dir="auto">` + html.EscapeString(p.text) + `</blockquote>`)
	}
	for _, b := range p.buttons {
		action := ""
		if b.query != "" {
			action = ` action="?` + html.EscapeString(b.query) + `"`
		}
		rest.WriteString(`<form method="post"` + action + `><button>` + html.EscapeString(b.label) + `</button></form>`)
	}
	return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="robots" content="noindex">
<title>Your answer</title>
<style>
:root { color-scheme: light dark; font: 18px/1.5 system-ui, sans-serif }
main { max-width: 28em; margin: 20vh auto; padding: 0 1em; text-align: center }
p::first-letter, button::first-letter { text-transform: uppercase }
blockquote { margin: 1em 0; padding: .75em 1em; border: 1px solid #8888; text-align: start; white-space: pre-wrap; overflow-wrap: anywhere }
form { display: inline-block; margin: .25em }
button { padding: .5em 1.6em; font: inherit; cursor: pointer }
</style>
<main><p>` + html.EscapeString(strings.TrimSuffix(sentence, ".")) + `.</p>` + rest.String() + `</main>`
}
