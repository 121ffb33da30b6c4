package payload

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A link is for the step that it was made for, and ends there:
//
//	event with payload --ByReference--> dataref: link, no data --> step
//	event with payload <---Returned---- dataref: link, no data <---' (unchanged)
//	event with data    <---Returned---- dataref: link, data <------' (attributes copied)

// How an event says that its data is behind a link: the attribute comes from the CloudEvents
// Dataref extension, and the header tells our links from a client's links.
const (
	dataref        = "dataref"
	referenceField = "sidestep-claim"
)

// link is a URL at which a payload can be read for a while.
type link struct {
	base, url, field string
	made             time.Time
}

// ByReference returns e with a link instead of its payload, the link, and the headers that say so;
// e itself where it has to be handed over by value.
func (c *Claims) ByReference(ctx context.Context, e *event.Event) (*event.Event, string, []event.Attribute, error) {
	p, ok := e.Payload.(*claimed)
	// A client's own dataref is not ours to replace.
	if !ok || c == nil || c.LinkBase() == "" || e.Get(dataref) != "" {
		return e, "", nil, nil
	}
	l, err := p.refer(ctx)
	if err != nil {
		return nil, "", nil, Error(err)
	}
	referring := e.With(event.Attribute{Name: dataref, Value: l.url})
	referring.Payload = nil
	return referring, l.url, []event.Attribute{{Name: referenceField, Value: l.field}}, nil
}

// linkShare is the part of a link's time during which it is handed out again: to
// the steps of a chain that pass it on.
const linkShare = 60

// refer returns a link to the payload.
func (p *claimed) refer(ctx context.Context) (*link, error) {
	base, ttl := p.claims.LinkBase(), p.claims.LinkTTL()
	if l := p.link.Load(); l != nil && l.base == base && time.Since(l.made) < ttl/linkShare {
		return l, nil
	}
	if err := AwaitStored(ctx, p); err != nil {
		return nil, err
	}
	made := time.Now()
	path, err := p.claims.room.Link(ctx, p.claim, ttl)
	if err != nil {
		return nil, err
	}
	l := &link{base, base + path, fmt.Sprintf("size=%d;sha256=%x", p.claim.Size, p.claim.SHA256), made}
	p.link.Store(l)
	return l, nil
}

// Refers reports whether e has a link, ours or a client's.
func Refers(e *event.Event) bool { return e.Get(dataref) != "" }

// Handed is an event as it was before it was handed to a step, with the link that the step was given
// instead of its payload, "" for none; Owner is the channel for which a large answer is stored.
type Handed struct {
	Event       *event.Event
	Link, Owner string
}

// Returned removes a link of ours from an answer: later steps must not read a payload that only
// this step was to see. An answer that has no data but the link gets the payload that the link
// leads to. A dataref that came with the event, or leads elsewhere, stays.
func (c *Claims) Returned(ctx context.Context, reply *event.Event, to Handed) (*event.Event, error) {
	if c == nil || reply == nil {
		return reply, nil
	}
	ref := reply.Get(dataref)
	if ref == "" || ref == to.Event.Get(dataref) {
		return reply, nil
	}
	claim, err := c.linked(ref)
	if ref != to.Link && errors.Is(err, errForeign) {
		return reply, nil
	}
	own := reply.Without(dataref)
	if reply.Size() > 0 {
		return own, nil
	}
	if p, ok := to.Event.Payload.(*claimed); ok && (ref == to.Link || p.claim.Store == claim.Store && p.claim.Object == claim.Object) {
		own.Payload = p
		return own, nil
	}
	if err == nil {
		own.Payload, err = c.copied(ctx, claim, to.Owner)
	}
	if err != nil {
		return nil, unusable(err)
	}
	return own, nil
}

// Referred is like Returned, for an answer that is only compared: it stores nothing.
func (c *Claims) Referred(reply *event.Event, to Handed) *event.Event {
	if c == nil || reply == nil {
		return reply
	}
	ref := reply.Get(dataref)
	if ref == "" || ref == to.Event.Get(dataref) {
		return reply
	}
	claim, err := c.linked(ref)
	if ref != to.Link && err != nil {
		return reply
	}
	own := reply.Without(dataref)
	switch {
	case reply.Size() > 0:
	case ref == to.Link:
		own.Payload = to.Event.Payload
	default:
		own.Payload = &claimed{claims: c, claim: claim}
	}
	return own
}

var errForeign = errors.New("not a link of ours")

// linked returns the claim behind a link of ours, under any base address. errForeign: the link is not ours.
func (c *Claims) linked(ref string) (claimcheck.Claim, error) {
	if !strings.Contains(ref, claimcheck.LinkPath) {
		return claimcheck.Claim{}, errForeign // as nearly all are: no need to parse it
	}
	u, err := url.Parse(ref)
	if err != nil {
		return claimcheck.Claim{}, errForeign
	}
	claim, _, err := c.room.ParseLink(u.Path[max(0, strings.LastIndex(u.Path, claimcheck.LinkPath)):])
	if errors.Is(err, claimcheck.ErrSignature) {
		return claimcheck.Claim{}, errForeign
	}
	return claim, err
}

// copied stores a copy of a linked payload. The original belongs to another event, and is deleted with it.
func (c *Claims) copied(ctx context.Context, claim claimcheck.Claim, owner string) (event.Payload, error) {
	from, err := c.room.OpenRanges(ctx, claim)
	if err != nil {
		return nil, Error(err)
	}
	defer from.Close()
	return c.Store(ctx, event.Incoming{Owner: owner, ContentType: claim.ContentType, Rest: &opened{from}, Length: claim.Size})
}

// unusable returns the error for an answer whose linked data cannot be read. An unavailable store
// is not the step's fault; all else is.
func unusable(err error) error {
	if errors.Is(err, event.ErrPayloadUnavailable) {
		return fmt.Errorf("read what the answer's dataref leads to: %w", err)
	}
	// The text alone: it is not the payload of the event at hand that is gone.
	return fmt.Errorf("%w: its dataref leads to a payload that cannot be read (%s): answer with the data itself", egress.ErrReply, err.Error())
}
