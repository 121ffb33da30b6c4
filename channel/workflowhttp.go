package channel

import (
	"context"
	"net/url"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// destinationOf checks that a request is allowed, and returns its URL as it may be shown.
func (w *stint) destinationOf(r *workflow.Request) (string, error) {
	if !workflow.Allows(w.step.Workflow.Hosts, r.URL) {
		return "", workflow.ConfigurationError("the host %s is not allowed: add it to sidestep.dev/allow-hosts in document.metadata", r.URL.Host)
	}
	return withoutQuery(r.URL), nil
}

// withoutQuery returns a URL as it may be shown: a query may have a key in it.
func withoutQuery(u *url.URL) string { return u.Scheme + "://" + u.Host + u.EscapedPath() }

func (c *workflowCall) callHTTP(ctx context.Context, r *workflow.Request, key string) {
	caller, able := c.d.Sender.(egress.Caller)
	if !able {
		c.refuse(workflow.ConfigurationError("this program's Sender makes no plain HTTP calls"))
		return
	}
	call := egress.Call{
		Method: r.Method, URL: r.URL, Header: r.Header, Body: r.Body, MaxAnswer: workflow.MaxData,
		Lane:    c.step.UID + c.effect.Task,
		Reserve: func(n int) error { return c.memory.take(ctx, n) },
		Request: egress.Request{IdempotencyKey: key, Once: c.effect.Once, Called: &c.hops.underWay.called},
	}
	call.Extra = traceFields(c.hops.hop.Event.Transport)
	var response *egress.Response
	response, c.result = caller.Call(ctx, &call, c.d.timeout(c.step))
	if c.outcome = (workflow.Outcome{Status: c.result.Status, Request: r}); response != nil {
		c.outcome.Header, c.outcome.ContentType, c.outcome.Data = response.Header, response.Header["content-type"], response.Body
	}
}

// traceFields leaves out the sender's other fields, such as baggage: the server may be a stranger's.
func traceFields(transport []event.Attribute) (fields []event.Attribute) {
	for _, field := range transport {
		if field.Name == "traceparent" || field.Name == "tracestate" {
			fields = append(fields, field)
		}
	}
	return fields
}

// callOperation fetches the OpenAPI document unless that is known, and makes the request that it describes.
func (c *workflowCall) callOperation(ctx context.Context) {
	fetch := c.effect.Request
	name := documentName{c.step.UID, c.step.Workflow.Definition, fetch.URL.String(), fetch.Header["authorization"]}
	document, err := c.d.workflows.documents.get(name), error(nil)
	if document == nil {
		if c.callHTTP(ctx, fetch, ""); c.result.Err != nil {
			return
		}
		c.d.workflows.compute(func() { document, err = workflow.ParseDocument(c.outcome.Data, fetch.URL) })
		if err != nil {
			c.refuse(err)
			return
		}
		c.d.workflows.documents.put(name, document, len(c.outcome.Data))
	}
	switch request, err := document.Request(c.effect.Operation); {
	case err != nil:
		c.refuse(err)
	default:
		c.callHTTP(ctx, request, c.key)
	}
}
