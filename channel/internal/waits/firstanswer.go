package waits

import (
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// If a callback URL gets several answers, the first in the inbox log wins. The leader writes the winner's ID to the payload store (a
// linkVerdict) before it acks that answer. So any process can always find the winner, either in the inbox or in the store.

// errNotYet means that an answer must be retried later: another answer is being processed, or the wait is just ending.
var errNotYet = errors.New("the link is being decided")

// queueAnswer remembers the first unprocessed answer to each link, in inbox order. This is needed because the tasks for inbox
// records may run out of order.
func (j *term) queueAnswer(rec *backend.Delivery) {
	if p, ok := join.PartOf(&rec.Record); ok && p.IsAnswer() {
		j.firstAnswers.LoadOrStore(p.Key, p.Subject)
	}
}

// storeAnswer is like storePart for a late answer from the inbox. Only the winning answer is stored.
func (t joinTask) storeAnswer(host *flow.Step, p *pendingPart) (ended *lease, err error) {
	co := t.co
	j := co.terms.led(host.UID)
	if j == nil {
		return nil, engine.ErrNotOurs
	}
	if first, queued := j.firstAnswers.Load(p.Key); queued && first != p.Subject {
		return nil, errNotYet
	}
	defer func() {
		if err == nil {
			j.firstAnswers.CompareAndDelete(p.Key, p.Subject)
		}
	}()
	if p.Keys != "" {
		return t.storeAnswerForRun(host, p)
	}
	if !j.Waits(p.Key) {
		if moved, err := t.followMovedWait(host, p); moved || err != nil {
			return nil, err
		}
	}
	rec, err := p.record(t.writer, host)
	if err != nil {
		return nil, err
	}
	switch c, first, err := j.AddAnswer(t.Context(), &p.Part, &rec); {
	case err != nil:
		return nil, err
	case c != nil: // the answer completes the wait; endLink stores the verdict
		return &lease{Claim: c, term: j, holder: t, last: p}, nil
	case !j.holds():
		return nil, engine.ErrNotOurs
	case first:
		return nil, co.Links.putVerdict(t.Context(), host, p.Key, linkVerdict{State: LinkAnswered, Answer: p.Subject})
	}
	if moved, err := t.followMovedWait(host, p); moved || err != nil { // the wait may have moved since the check above
		return nil, err
	}
	v, err := j.verdict(host, p.Key)
	if err != nil || v.State != LinkAnswered || v.Answer != "" && v.Answer != p.Subject { // this answer did not win, so release its payload
		t.writer.Payloads().Withdraw(p.event.Payload)
	}
	return nil, err
}

// followMovedWait reports whether a change to the flow has moved the wait to another step. If so, it forwards the answer there.
func (t joinTask) followMovedWait(host *flow.Step, p *pendingPart) (moved bool, _ error) {
	co := t.co
	n, err := co.Links.Wait(t.Context(), p.Key)
	to := n.host(co.Tables.Current())
	if err != nil || to == nil || to.UID == host.UID {
		return false, err
	}
	return true, co.sendToInbox(t.Context(), t.writer, to, p)
}

// verdict returns how a closed link ended: with or without an answer. It also stores that result, unless it is stored already.
func (j *term) verdict(host *flow.Step, key join.Key) (linkVerdict, error) {
	notes := j.co.Links
	leased := j.Claimed(key)
	v, err := notes.verdict(j.ctx, host, key)
	switch {
	case err != nil, v.State != LinkOpen:
		return v, err
	case leased:
		return v, errNotYet
	}
	recs, err := j.PartHeaders(j.ctx, key)
	if err != nil {
		return v, err
	}
	for _, r := range recs {
		if p, _ := join.PartOf(r); p.IsAnswer() {
			v = linkVerdict{State: LinkAnswered, Answer: p.Subject}
		}
	}
	if v.State == LinkOpen {
		if !j.Closed(key) {
			// The journal shows neither an answer nor that the wait has ended. We raced with a task that tried to end it, so retry later.
			return v, errNotYet
		}
		v.State = LinkOver
	}
	return v, notes.putVerdict(j.ctx, host, key, v)
}
