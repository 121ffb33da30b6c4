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

// A payload link is meant for one step only, and is removed from that step's answer:
//
//	event with payload --ByReference--> dataref: link, no data --> step
//	event with payload <---Returned---- dataref: link, no data <---' (the step echoed its input)
//	event with data    <---Returned---- dataref: link, data <------' (the step sent new data, but copied the input's attributes)

// A step may get a download link instead of the data, in the CloudEvents attribute dataref. Clients can set dataref too, so the HTTP header
// referenceField tells the step that the link comes from Sidestep.
const (
	dataref        = "dataref"
	referenceField = "sidestep-claim"
)

// link is a URL at which a payload can be read for a while.
type link struct {
	base, url, field string
	made             time.Time
}

// ByReference replaces e's payload with a link. It returns the new event, the link and extra request headers. If the data must be
// sent by value, e is returned unchanged.
func (c *Claims) ByReference(ctx context.Context, e *event.Event) (*event.Event, string, []event.Attribute, error) {
	p, ok := e.Payload.(*claimed)
	// Send e unchanged if no link can be made, or if the link would overwrite a dataref that the client set.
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

// Consecutive steps share one download link. A new link is made once the old one has used up 1/linkShare of its lifetime.
const linkShare = 60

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

// Refers reports whether e has a dataref attribute, whether Sidestep or a client set it.
func Refers(e *event.Event) bool { return e.Get(dataref) != "" }

// Handed describes what was sent to a step. Event is the event with its payload. Link is the download URL that was sent in place of the
// payload, if any. Owner is the channel that will own the payload of a large answer.
type Handed struct {
	Event       *event.Event
	Link, Owner string
}

// Returned removes our download link (the dataref attribute) from a step's answer, because the link was meant for that step only. If the
// answer has no data, the linked payload becomes its data. A client's own dataref is left alone.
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
		return own.PassingOn(to.Event), nil
	}
	linked := &event.Event{DataContentType: claim.ContentType}
	if err == nil {
		linked.Payload, err = c.copied(ctx, claim, to.Owner)
	}
	if err != nil {
		return nil, unusable(err)
	}
	return own.PassingOn(linked), nil
}

// Referred removes our download link from a shadow service's answer. If the answer has no data, the linked payload becomes its data. The
// payload is not copied, because a shadow's answer is only compared and then discarded.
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
		return own.PassingOn(to.Event)
	default:
		return own.PassingOn(&event.Event{DataContentType: claim.ContentType, Payload: &claimed{claims: c, claim: claim}})
	}
	return own
}

var errForeign = errors.New("not a link of ours")

// linked returns the claim behind one of our links, whatever its base URL. It returns errForeign for any other URL.
func (c *Claims) linked(ref string) (claimcheck.Claim, error) {
	if !strings.Contains(ref, claimcheck.LinkPath) {
		return claimcheck.Claim{}, errForeign // the common case, which needs no parsing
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

// copied stores a copy of a linked payload, because the original belongs to another event and will be deleted with that event.
func (c *Claims) copied(ctx context.Context, claim claimcheck.Claim, owner string) (event.Payload, error) {
	from, err := c.room.OpenRanges(ctx, claim)
	if err != nil {
		return nil, Error(err)
	}
	defer from.Close()
	return c.Store(ctx, event.Incoming{Owner: owner, ContentType: claim.ContentType, Rest: &opened{from}, Length: claim.Size})
}

// unusable returns the error for an answer whose linked data cannot be read. It blames the step unless the store is unavailable.
func unusable(err error) error {
	if errors.Is(err, event.ErrPayloadUnavailable) {
		return fmt.Errorf("read what the answer's dataref leads to: %w", err)
	}
	// Do not wrap err. It may be ErrPayloadGone, and callers would conclude that the step's input is lost, when only its answer is bad.
	return fmt.Errorf("%w: its dataref leads to a payload that cannot be read (%s): answer with the data itself", egress.ErrReply, err.Error())
}
