package payload

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Three things pass from an event to the step's answer:
//
//	attributes in Channel.Carry   are copied, so they are stored and sent like any other
//	the flow.Context              is attached, and stored in a header of each record
//	a link to the origin          is made from the Context for each call, and is taken out of the answer
//
// The origin is the data with which the flow started. We cannot know which record will be the last to need it. So every new record extends
// its lifetime, and it is deleted only after it has expired.

// EnterFlow notes the payload of an event that comes from outside the flow, so that later steps can link to that original.
func EnterFlow(c *flow.Channel, e *event.Event) (*event.Event, error) {
	if !c.CarriesData() {
		return e, nil
	}
	e = e.Drop(flow.OriginAttribute) // steps trust this link, so a sender must not supply it
	p, stored := e.Payload.(*claimed)
	if !stored || !c.Entrance() {
		return e, nil
	}
	header, err := p.claims.room.Header(p.claim)
	if err != nil {
		return nil, err
	}
	Share(e)
	run := flow.ContextOf(e)
	run.Origin = flow.Origin{Owner: p.claim.Owner, Claim: header}
	return run.On(e), nil
}

// origin returns the claim for the payload with which e entered its flow. It returns false if there is no such claim, or if the
// claim was signed with an unknown key.
func (c *Claims) origin(e *event.Event) (claimcheck.Claim, bool) {
	o := flow.ContextIn(e).Origin
	if o.Claim == "" || c == nil {
		return claimcheck.Claim{}, false
	}
	claim, err := c.room.ParseHeader(o.Claim, o.Owner)
	return claim, err == nil
}

// WithOriginLink gives e a download link for the data with which its flow started, if the channel is configured to pass that on.
func (c *Claims) WithOriginLink(ctx context.Context, in *flow.Channel, e *event.Event) (*event.Event, error) {
	claim, ok := c.origin(e)
	if !ok || !in.CarriesData() || claim.Namespace() != in.Namespace || c.LinkBase() == "" {
		return e, nil
	}
	l, err := (&claimed{claims: c, claim: claim}).refer(ctx)
	if err != nil {
		return nil, Error(err)
	}
	return e.With(event.Attribute{Name: flow.OriginAttribute, Value: l.url}), nil
}

// WithoutOriginLink removes the URL of the flow's original payload, which a step may echo but which must not be stored.
func WithoutOriginLink(c *flow.Channel, e *event.Event) *event.Event {
	if e == nil || !c.CarriesData() {
		return e
	}
	return e.Drop(flow.OriginAttribute)
}

// appendContext adds e's flow.Context to the headers of a record or request of channel c. The Context may refer to the data with which the
// flow started. If later steps can still use that data, its lifetime is extended. Otherwise the reference is dropped.
func (x *Codec) appendContext(ctx context.Context, headers []backend.Header, c *flow.Channel, e *event.Event, scope string) ([]backend.Header, error) {
	if flow.ContextIn(e).Origin == (flow.Origin{}) {
		return x.Signer.AppendContext(headers, e, scope), nil
	}
	run := flow.ContextOf(e)
	claim, ok := x.Claims.origin(e)
	if run.Origin = (flow.Origin{}); ok && (c.CarriesData() || run.Returns != "") && claim.Namespace() == c.Namespace {
		claim, err := x.Claims.room.Carry(ctx, claim, claim.Owner)
		if err != nil {
			return nil, Error(err)
		}
		run.Origin.Owner = claim.Owner
		if run.Origin.Claim, err = x.Claims.room.Header(claim); err != nil {
			return nil, err
		}
	}
	return x.Signer.AppendContext(headers, run.On(e), scope), nil
}

// readContext reads the flow.Context from a record's headers, and attaches it to e. e.Payload must already be set.
func (x *Codec) readContext(rec *backend.Record, log string, e *event.Event) {
	run, err := x.Signer.RecordedContext(rec, e)
	if err != nil {
		x.Logger.Warn("ignoring the context of an event; no caller gets its answer", "log", log, "event", e.ID, "source", e.Source, "error", err)
	}
	var named bool
	if run.Run, named = flow.StoredRun(rec); !named {
		// The record names no run, so it starts a new one. The caller must fill in the run's ID (Run.Entry).
		run.Run = flow.NewRun(e, "")
	}
	run.Attach(e)
}

// AppendContextField appends e's flow.Context to a request's HTTP headers, so that the receiving dispatcher can continue the same run.
func (x *Codec) AppendContextField(ctx context.Context, fields []event.Attribute, c *flow.Channel, e *event.Event) ([]event.Attribute, error) {
	headers, err := x.appendContext(ctx, nil, c, e, c.Namespace)
	for _, h := range headers {
		fields = append(fields, event.Attribute(h))
	}
	return fields, err
}
