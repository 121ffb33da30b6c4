package ingress

import (
	"cmp"
	"errors"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// A client requests a flow's answer by sending "Prefer: wait=SECONDS" (RFC 7240), a token of its choice, or both:
//
//	POST /ns/channel          --> 200, 204 or 502 with the flow's result, or 202 with a Location to poll if there is no result yet
//	GET  /answers/ns/TOKEN    --> the same responses, or 404 if the token is unknown
const (
	// TokenHeader carries a client-chosen token under which the answer can be fetched.
	TokenHeader = "Sidestep-Token"
	// AnswersPath is the path prefix for fetching answers.
	AnswersPath = "/answers/"
	// MaxWait is the longest time that a request waits for an answer.
	MaxWait = 5 * time.Minute
)

// wish holds a request's options for getting the flow's answer instead of a 202.
type wish struct {
	wait  time.Duration // from "Prefer: wait"; negative if absent
	token string        // from TokenHeader; empty if absent
}

func (w wish) any() bool { return w.wait >= 0 || w.token != "" }

// wishOf parses the Prefer and token headers of a request. Errors are of type refusal.
func wishOf(r request) (wish, error) {
	w := wish{wait: preferredWait(r.Field("Prefer"))}
	if token := r.Field(TokenHeader); token != "" {
		if err := callers.CheckToken(token); err != nil {
			return w, refusal{status: http.StatusBadRequest, text: "header " + TokenHeader + ": " + err.Error()}
		}
		w.token = strings.Clone(token)
	}
	return w, nil
}

// preferredWait returns the "wait" value of a Prefer header, capped at MaxWait, or -1 if there is none. As RFC 7240 requires,
// only the first value counts, and an invalid one is ignored.
func preferredWait(header string) time.Duration {
	for header != "" {
		var preference string
		preference, header, _ = strings.Cut(header, ",")
		preference, _, _ = strings.Cut(preference, ";")
		name, value, _ := strings.Cut(preference, "=")
		if !strings.EqualFold(strings.TrimSpace(name), "wait") {
			continue
		}
		seconds, err := strconv.ParseUint(strings.Trim(value, " \t\""), 10, 32)
		if err != nil && !errors.Is(err, strconv.ErrRange) {
			break
		}
		return min(time.Duration(seconds)*time.Second, MaxWait)
	}
	return -1
}

// wishForAnswer checks whether the client asks for the flow's answer, and whether we can give one. If we cannot, we ignore "Prefer: wait"
// and explain why in the 202. But if the client sent a token to fetch the answer with later, we reject the request: it would poll in vain.
func (x *exchange) wishForAnswer() (w wish, err error) {
	if w, err = wishOf(x.request); err != nil || !w.any() {
		return w, err
	}
	r := refusal{status: http.StatusBadRequest}
	switch {
	case x.OwnName != nil && x.request.Field("Origin") != "" && !x.OwnName(x.request.Host()):
		r.text = "a web page gets an answer only if it, or its proxy, calls this address by IP address or as localhost"
	case x.channel.Broker:
		r.text = "a Broker gives no answer: post to a Sequence for that"
	case len(x.channel.Subscriptions) == 1 && x.channel.Subscriptions[0].Sink != nil:
		r.text = "a SidestepSink gives no answer"
	case x.channel.NoAnswers:
		r.text = "the channel gives no answers: its owner can set answers: true in its spec"
	case !x.channel.Answers():
		r.text = "the channel has " + strconv.Itoa(len(x.channel.Subscriptions)) + " subscriptions, and gives an answer only with one"
	case x.Dispatcher.Calls() == nil:
		r.text = "there is no payload store for answers"
	case x.Dispatcher.Claims.Room().RoomForAnswers(x.channel.Namespace) != nil:
		r = quotaSpent("namespace "+x.channel.Namespace+" has used up the half of its quota for payloads that answers may have", "")
		x.remark = "namespace " + x.channel.Namespace + " has no room for answers"
	default:
		return w, nil
	}
	if w.token != "" {
		return w, r
	}
	x.remark = cmp.Or(x.remark, r.text)
	return wish{wait: -1}, nil
}

// withContext attaches a flow.Context to e: either the Context forwarded by another dispatcher, or a new Context that identifies
// the waiting client.
func (x *exchange) withContext(e *event.Event, w wish) (*event.Event, error) {
	if header := x.request.Field(flow.ContextHeader); header != "" {
		return x.Dispatcher.Continue(x.channel, e, header)
	}
	if !w.any() {
		return e, nil
	}
	token := w.token
	if token == "" {
		token = callers.NewToken()
	}
	caller := callers.Of(x.channel.Namespace, token)
	caller.Named = w.token != ""
	x.waiter = &waiter{
		call: x.Dispatcher.Calls().Expect(caller), named: caller.Named, wait: w.wait, deadline: time.Now().Add(w.wait),
		location: forwardedPrefix(x.request) + AnswersPath + x.channel.Namespace + "/" + token, structured: event.IsStructured(x.request.Fields),
	}
	return flow.Context{Caller: caller}.On(e), nil
}

// maxPrefix limits the header X-Forwarded-Prefix, in bytes.
const maxPrefix = 256

// plainPath matches paths that a client cannot misread as containing a host, query or fragment.
var plainPath = regexp.MustCompile(`^(/[\w.~%:@+=-]+)+$`)

// forwardedPrefix returns the path prefix that gateways have stripped from the request, or "". Each gateway adds its part to
// X-Forwarded-Prefix. Anything but a plain path is ignored.
func forwardedPrefix(r request) string {
	header := r.Field("X-Forwarded-Prefix")
	if header == "" || len(header) > maxPrefix {
		return ""
	}
	var parts strings.Builder
	for part := range strings.SplitSeq(header, ",") {
		parts.WriteString(strings.TrimSuffix(strings.TrimSpace(part), "/"))
	}
	if prefix := parts.String(); plainPath.MatchString(prefix) && path.Clean(prefix) == prefix {
		return prefix
	}
	return ""
}

// lookUp serves GET /answers/NAMESPACE/TOKEN.
func (x *exchange) lookUp() answer {
	if x.AdmitLink != nil {
		if err := x.AdmitLink(); err != nil {
			return x.refuse(err)
		}
	}
	location := strings.Clone(x.request.Path())
	namespace, token, _ := strings.Cut(strings.TrimPrefix(location, AnswersPath), "/")
	calls := x.Dispatcher.Calls()
	if calls == nil || callers.CheckToken(token) != nil {
		return answer{status: http.StatusNotFound, text: "want " + AnswersPath + "NAMESPACE/TOKEN, as in the Location of a 202"}
	}
	wait, prefix := preferredWait(x.request.Field("Prefer")), forwardedPrefix(x.request)
	return answer{waiter: &waiter{
		call: calls.Resume(callers.Of(namespace, token)), asks: true, wait: wait, deadline: x.start.Add(wait),
		location: prefix + location, structured: strings.Contains(x.request.Field("Accept"), event.StructuredContentType),
	}}
}
