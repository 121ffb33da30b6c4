package payload

import (
	"context"
	"slices"
	"unsafe"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Tracker tracks the payloads stored while processing one record, to determine which can be deleted afterwards. The zero value is
// ready to use.
type Tracker struct {
	// made lists the payloads that were newly stored for the steps' answers.
	made []claimcheck.Claim
	// published lists the objects that a published record may refer to.
	published []string
	moved     []moved
}

// moved caches the result of one upload to the payload store, so that the same data is not uploaded twice for one log.
type moved struct {
	data *byte         // identifies the source if it was in memory
	from event.Payload // identifies the source if it was a payload
	log  string
	to   event.Payload
}

// movedTo returns the payload that an earlier Rehome stored for the same data and log, or nil.
func (p *Tracker) movedTo(log string, e *event.Event) event.Payload {
	for i := range p.moved {
		m := &p.moved[i]
		if m.log == log && m.from == e.Payload && m.data == unsafe.SliceData(e.Data) {
			return m.to
		}
	}
	return nil
}

// Answered takes the payloads of a step's input and of its reply. If the reply's payload is new, it is tracked, so that Release can delete
// it if it is never published.
func (p *Tracker) Answered(entering, reply event.Payload) {
	r, ok := reply.(*claimed)
	if !ok {
		return
	}
	if e, ok := entering.(*claimed); ok && e.claim.Object == r.claim.Object {
		return // the step echoed its input, so there is no new payload
	}
	p.made = append(p.made, r.claim)
}

// Publishing protects x from deletion. Call it before publishing a record that refers to x, since even a failed publish may store it.
func (p *Tracker) Publishing(x event.Payload) {
	if c, ok := x.(*claimed); ok {
		p.published = append(p.published, c.claim.Object)
	}
}

// Withdraw undoes one call to Publishing, when the record was definitely not stored or is no longer needed.
func (p *Tracker) Withdraw(x event.Payload) {
	if i := slices.Index(p.published, Object(x)); i >= 0 {
		p.published = slices.Delete(p.published, i, i+1)
	}
}

// ReleasePart queues an event's payload for deletion after a join has consumed the event. It skips the payloads that Release handles: the
// current record's (the last argument), and those stored for steps' answers.
func (p *Tracker) ReleasePart(q *Discards, part, own event.Payload) {
	c, ok := part.(*claimed)
	if ok && p.Owns(part) && c.claim.Object != Object(own) && !slices.ContainsFunc(p.made, func(m claimcheck.Claim) bool { return m.Object == c.claim.Object }) {
		q.add(discard{claim: c.claim})
		p.Publishing(part) // prevents queueing the payload twice
	}
}

// Release queues for deletion the payloads that no record needs any more. Call it once the input record is acked or returned to the broker,
// and pass that record's payload and location.
func (p *Tracker) Release(q *Discards, ending flow.Ending, own event.Payload, from Settled) {
	for _, c := range p.made {
		if !slices.Contains(p.published, c.Object) {
			q.add(discard{claim: c})
		}
	}
	p.made = nil
	h, ok := own.(*claimed)
	if !ok || !p.Owns(own) {
		return
	}
	switch ending {
	case flow.Completed, flow.Replied, flow.Spilled, flow.Dropped, flow.Cancelled, flow.Repeated:
		q.add(discard{claim: h.claim, Settled: from})
		p.Publishing(own) // avoids queueing the payload twice if the answer shares it with the input
	case flow.DeadLettered, flow.Poisoned, flow.GivenBack, flow.SetAside, flow.Kept, flow.Forgotten:
		// Keep the payload: the event will be delivered again, or someone may want to inspect it.
	}
}

// Owns reports whether x is a stored payload that no other record can refer to.
func (p *Tracker) Owns(x event.Payload) bool {
	c, ok := x.(*claimed)
	return ok && !c.shared.Load() && !slices.Contains(p.published, c.claim.Object)
}

// Rehome puts e's large data into the payload store, so that e can be published to the given channel. It uploads the same data only once
// per channel. The last argument is the step's input payload, which is reused if the step echoed it. On error, e is returned unchanged.
func (p *Tracker) Rehome(ctx context.Context, claims *Claims, to *flow.Channel, e *event.Event, own event.Payload) (*event.Event, error) {
	if stored := p.movedTo(to.LogName(), e); stored != nil {
		return With(e, stored), nil
	}
	stored, err := claims.Rehome(ctx, to, e, own)
	if err != nil {
		return e, err
	}
	if stored != e {
		p.Answered(own, stored.Payload)
		p.moved = append(p.moved, moved{unsafe.SliceData(e.Data), e.Payload, to.LogName(), stored.Payload})
	}
	return stored, nil
}
