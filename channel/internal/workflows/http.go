package workflows

import (
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// destinationOf checks that a request's host is allowed, and returns a form of its URL that is safe to display.
func (w *activation) destinationOf(r *workflow.Request) (string, error) {
	if r.HostIsSecret() { // sendWith checks the host once the secret is resolved
		return workflow.ShownURL(r.URL), nil
	}
	return workflow.ShownURL(r.URL), checkHost(w.hosts(), r.URL)
}

// hosts returns the hosts that the run may call. A run with an older definition may also call the hosts named in that definition.
func (w *activation) hosts() []string {
	if own := w.run.Program(); own.Text != w.step.Workflow.Definition {
		return slices.Concat(w.step.Workflow.Hosts, own.Hosts)
	}
	return w.step.Workflow.Hosts
}

func checkHost(allowed []string, u *url.URL) error {
	if !workflow.Allows(allowed, u) {
		return workflow.ConfigurationError("the host %s is not allowed: add it to sidestep.dev/allow-hosts in document.metadata", u.Host)
	}
	return nil
}

func (c *call) callHTTP(ctx context.Context, r *workflow.Request, key string) {
	if r.Credentials == nil {
		c.send(ctx, r, key, new(workflow.Mask))
	} else if access, err := c.resolve(ctx, r.Credentials); err != nil {
		c.failBefore(err)
	} else {
		c.sendWith(ctx, access, r, key)
	}
}

// sendWith sends a request with credentials added, and masks them in the call's result and outcome.
func (c *call) sendWith(ctx context.Context, access *workflow.Access, open *workflow.Request, key string) {
	for refused := ""; ; {
		var token string
		var isOld bool
		var err error
		if access.NeedsToken() {
			if token, isOld, err = c.token(ctx, access, refused); err != nil {
				c.failBefore(err)
				return
			}
			access.UseToken(token)
		}
		r, err := access.Apply(open)
		if err == nil && open.HostIsSecret() {
			err = access.Mask.InError(checkHost(c.hosts, r.URL))
		}
		if err != nil {
			c.failBefore(err)
			return
		}
		c.send(ctx, r, key, &access.Mask)
		if c.result.Status != http.StatusUnauthorized || !isOld || refused != "" {
			c.outcome.Request = open
			c.hide(&access.Mask)
			return
		}
		refused = token // retry once with a new token, because the 401 may mean that the cached token was revoked
	}
}

// send sends r as it is, and sets c.result and c.outcome. The mask is needed only if the response is stored as a file, to hide secrets in
// the file's content type.
func (c *call) send(ctx context.Context, r *workflow.Request, key string, mask *workflow.Mask) {
	var link []event.Attribute
	// Send the late-answer URL in a header. Skip requests without an Idempotency-Key, which only fetch an OpenAPI document.
	if c.link.Text != "" && key != "" {
		link = []event.Attribute{{Name: LinkHeader, Value: c.link.Text}}
	}
	options := &egress.Call{
		MaxAnswer: workflow.MaxData, Lane: c.step.UID + c.effect.Task,
		Reserve: func(n int) error { return c.memory.take(ctx, n) },
		Request: egress.Request{IdempotencyKey: key, Once: c.effect.Once, Called: c.attempt.Called(), Extra: link},
	}
	if key != "" && (r.Inserts != nil || c.keepsAnswer()) {
		end, err := c.stream(ctx, r, options, *mask)
		if err != nil {
			c.refuse(err)
			return
		}
		defer end()
	}
	var response *egress.Response
	response, c.result = c.exchange(ctx, r, options)
	if c.outcome = (workflow.Outcome{Status: c.result.Status, Request: r}); response != nil {
		c.outcome.Header, c.outcome.ContentType, c.outcome.Data = response.Header, response.Header["content-type"], response.Body
	}
}

// exchange performs one HTTP round trip through the Runtime's Sender.
func (c *call) exchange(ctx context.Context, r *workflow.Request, options *egress.Call) (*egress.Response, egress.Result) {
	caller, able := c.rt.Sender.(egress.Caller)
	if !able {
		return nil, egress.Result{Err: workflow.ConfigurationError("this program's Sender makes no plain HTTP calls")}
	}
	options.Method, options.URL, options.Header, options.Body = r.Method, r.URL, r.Header, r.Body
	options.Extra = append(options.Extra, traceFields(c.attempt.Hop().Event.Transport)...)
	// Apply the call's rate or concurrency limit. Token and OpenAPI document requests, which have no Idempotency-Key, are exempt.
	if c.permit != nil && options.IdempotencyKey != "" {
		defer c.boundSlotWait(ctx, &options.Request)()
	}
	intent := c.intent
	// A request without an Idempotency-Key only fetches a token or an OpenAPI document, so it is always safe to repeat.
	if options.IdempotencyKey == "" {
		intent = nil
	} else {
		options.BeforeSend = c.unlessCancelled
	}
	var response *egress.Response
	res := intent.Guard(ctx, &options.Request, func() (res egress.Result) {
		response, res = caller.Call(ctx, options, c.rt.Timeout(c.step))
		return res
	})
	if errors.Is(res.Err, egress.ErrForbidden) {
		res.Err = workflow.ConfigurationError("workflows may not call %s: %v", r.URL.Host, res.Err)
	}
	return response, res
}

// traceFields returns only the W3C trace headers. Others, such as baggage, must not leak to third-party servers.
func traceFields(transport []event.Attribute) (fields []event.Attribute) {
	for _, field := range transport {
		if field.Name == "traceparent" || field.Name == "tracestate" {
			fields = append(fields, field)
		}
	}
	return fields
}

// callOperation calls an OpenAPI operation. It fetches the OpenAPI document first, unless that is cached.
func (c *call) callOperation(ctx context.Context) {
	fetch, access, err := c.effect.Request, new(workflow.Access), error(nil)
	if fetch.Credentials != nil {
		if access, err = c.resolve(ctx, fetch.Credentials); err != nil {
			c.failBefore(err)
			return
		}
	}
	name := documentName{c.step.UID, c.step.Workflow.Definition, fetch.URL.String(), access.Identity()}
	document := c.rt.documents.get(name)
	if document == nil {
		if c.fetchDocument(ctx, access, fetch); c.result.Err != nil {
			return
		}
		if err := c.memory.take(ctx, workflow.MemoryToParse(c.outcome.Data)/textCopies); err != nil {
			c.failBefore(err)
			return
		}
		c.compute(func() { document, err = workflow.ParseDocument(c.outcome.UTF8(), c.outcome.Request.URL) })
		if c.memory.release(); err != nil {
			c.refuse(err)
			return
		}
		c.rt.documents.put(c.step.Channel.Namespace, name, document, len(name.url)+document.Memory())
	}
	var request *workflow.Request
	if c.compute(func() { request, err = document.Request(c.effect.Operation) }); err == nil {
		err = c.checkServer(request)
	}
	if err != nil {
		c.refuse(err)
		return
	}
	c.callHTTP(ctx, request, c.key)
}

// fetchDocument is like sendWith, but follows redirects.
func (c *call) fetchDocument(ctx context.Context, access *workflow.Access, fetch *workflow.Request) {
	for redirects := 0; ; redirects++ {
		if c.sendWith(ctx, access, fetch, ""); c.result.Err != nil || c.result.Status < http.StatusMultipleChoices {
			return
		}
		c.memory.release()
		var err error
		if fetch, err = workflow.Redirect(c.hosts, fetch, &c.outcome, redirects); err != nil {
			c.refuse(err)
			return
		}
		if fetch.Credentials == nil {
			access = new(workflow.Access)
		}
	}
}

// checkServer checks that the server named by an OpenAPI document may be called.
func (c *call) checkServer(r *workflow.Request) error {
	listed, err := workflow.CheckServer(c.hosts, c.effect.Request, r)
	if err == nil && !listed {
		c.logTrap(trap.UnlistedServer, trap.UnlistedServerText(c.effect.Task, r.URL.Host))
	}
	return err
}

// logTrap warns, once per task, about a likely misconfiguration that only a server's response reveals.
func (c *call) logTrap(k trap.Kind, text string) {
	c.rt.Logger.LogTrap(c.step, c.effect.Task, k, text, c.attempt.Hop().Event)
}

// documentName is the cache key of an OpenAPI document. It includes the definition, so editing the workflow refetches the document.
type documentName struct {
	uid, definition, url string
	login                [sha256.Size]byte
}
