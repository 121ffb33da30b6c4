package ingress

import (
	"errors"
	"net/http"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/webhook"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// challenge is the response body for a webhook provider that is verifying our URL. It is returned as an error.
type challenge string

func (challenge) Error() string { return "the post is a challenge" }

// acceptWebhook is like accept, for a webhook channel. It checks the signature first, so that strangers learn nothing about the
// channel.
func (x *exchange) acceptWebhook(allows func(*event.Event) error) error {
	signature, err := webhook.Parse(x.channel.Webhook.Scheme, x.request.Field, x.start)
	if err != nil {
		if x.isCertificateCheck() {
			return challenge("")
		}
		return refusal{status: http.StatusUnauthorized, text: err.Error()}
	}
	b, err := x.read()
	if err != nil {
		return err
	}
	defer b.free()
	if err := x.verify(signature, b.bytes); err != nil {
		return err
	}
	if err := x.inflate(b); err != nil {
		return err
	}
	if err := b.charge(int64(len(b.bytes))); err != nil { // reserve memory for the parsed copy of the body
		return err
	}
	delivery, err := signature.Open(x.request.Field("Content-Type"), b.bytes)
	switch {
	case err != nil:
		return refusal{status: http.StatusBadRequest, text: err.Error()}
	case delivery.Probe:
		return challenge(delivery.Challenge)
	}
	if err := x.Dispatcher.Room(x.channel); err != nil {
		return err
	}
	wish, err := x.wishForAnswer()
	if err != nil {
		return err
	}
	// Hide the ce-* headers, so that they cannot set event attributes: the webhook's signature does not cover them.
	x.request = without{x.request, "ce-"}
	e, err := x.jsonEvent(idEscapes.Replace(delivery.ID), "application/json", delivery.Data)
	if err != nil {
		return err
	}
	return x.enter(e.With(event.Attribute{Name: workflow.HeadersAttribute, Value: webhook.Headers(x.request.Fields)}), b, wish, allows)
}

// isCertificateCheck reports whether an unsigned request is Slack's certificate check. It reads the body only if it is short enough.
func (x *exchange) isCertificateCheck() bool {
	if n := x.request.Length(); x.channel.Webhook.Scheme != webhook.Slack || n <= 0 || n > webhook.MaxCertificateCheck {
		return false
	}
	b, err := x.read()
	if err != nil {
		return false
	}
	defer b.free()
	return webhook.IsCertificateCheck(b.bytes)
}

// wantsOK reports whether the sender is Slack, which needs an empty 200. Slack shows its user a 202 as an error, and a body as a
// message.
func (x *exchange) wantsOK() bool {
	return x.channel.Webhook != nil && x.channel.Webhook.Scheme == webhook.Slack && x.waiter == nil
}

var errNoSecrets = errors.New("this process has no secrets; give it a folder of them with --secrets")

// verify checks the signature. If our own secret is unusable it refuses with 503, so that the provider retries.
func (x *exchange) verify(signature *webhook.Signature, body []byte) error {
	name, err := strings.ToLower(x.channel.Webhook.Secret), errNoSecrets
	if read := x.Dispatcher.Secrets; read != nil {
		var keys map[string]string
		if keys, err = read(x.request.Context(), x.channel.Namespace, name); err == nil {
			err = signature.Verify(keys, body)
		}
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, webhook.ErrMismatch):
		return refusal{status: http.StatusUnauthorized, text: err.Error()}
	}
	// Log at most once per second, because anyone can trigger this error.
	if second := x.start.Unix(); x.secretLogged.Swap(second) != second {
		x.Dispatcher.Logger.Error("webhooks are refused, as their secret cannot be used", "workflow", x.channel.LogName(), "secret", name, "error", err)
	}
	return refusal{
		status: http.StatusServiceUnavailable, retryAfter: retryAfterFull,
		text: "the signature cannot be checked, as the webhook's secret cannot be used; the dispatcher's log says why",
	}
}

var errWebhookEdited = refusal{status: http.StatusServiceUnavailable, retryAfter: retryAfter, text: "the webhook was edited just now; send the event again"}

// without wraps a request and hides the headers whose names begin with prefix.
type without struct {
	request
	prefix string
}

func (w without) hides(name string) bool {
	return len(name) >= len(w.prefix) && strings.EqualFold(name[:len(w.prefix)], w.prefix)
}

func (w without) Field(name string) string {
	if w.hides(name) {
		return ""
	}
	return w.request.Field(name)
}

func (w without) Fields(yield func(name, value string) bool) {
	w.request.Fields(func(name, value string) bool { return w.hides(name) || yield(name, value) })
}
