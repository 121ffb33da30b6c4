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
// The origin is the payload of the event that entered. Nobody knows which record is the last to refer to it,
// so it is left to the sweeper; each record renews it.

// EnterFlow returns e, which enters the channel c from outside its flow, with its payload as the origin.
func EnterFlow(c *flow.Channel, e *event.Event) (*event.Event, error) {
	if !c.CarriesData() {
		return e, nil
	}
	e = e.Drop(flow.OriginAttribute) // steps trust the link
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

// origin returns the claim to the origin of e. It returns false if there is none, or if its key was withdrawn.
func (c *Claims) origin(e *event.Event) (claimcheck.Claim, bool) {
	o := flow.ContextIn(e).Origin
	if o.Claim == "" || c == nil {
		return claimcheck.Claim{}, false
	}
	claim, err := c.room.ParseHeader(o.Claim, o.Owner)
	return claim, err == nil
}

// WithOriginLink returns e as a step of the channel in gets it.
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

// WithoutOriginLink returns an answer without the link, which the step may have copied: it must not be stored.
func WithoutOriginLink(c *flow.Channel, e *event.Event) *event.Event {
	if e == nil || !c.CarriesData() {
		return e
	}
	return e.Drop(flow.OriginAttribute)
}

// appendContext adds the Context of e to the headers of a record or request of c, and renews the origin.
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

// readContext attaches the Context that a record has to the event that was decoded from the record, and has its
// payload. A record that names no run begins one, whose entry is left to the caller.
func (x *Codec) readContext(rec *backend.Record, log string, e *event.Event) {
	run, err := x.Signer.RecordedContext(rec, e)
	if err != nil {
		x.Logger.Warn("ignoring the context of an event; no caller gets its answer", "log", log, "event", e.ID, "source", e.Source, "error", err)
	}
	var named bool
	if run.Run, named = flow.StoredRun(rec); !named {
		run.Run = flow.NewRun(e, "")
	}
	run.Attach(e)
}

// AppendContextField adds the Context of e to the headers of a request that takes e to the next step's channel.
func (x *Codec) AppendContextField(ctx context.Context, fields []event.Attribute, c *flow.Channel, e *event.Event) ([]event.Attribute, error) {
	headers, err := x.appendContext(ctx, nil, c, e, c.Namespace)
	for _, h := range headers {
		fields = append(fields, event.Attribute(h))
	}
	return fields, err
}
