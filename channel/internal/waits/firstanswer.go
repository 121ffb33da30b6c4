package waits

import (
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// The leader takes the first answer of a link in the order of the inbox. It notes that verdict before it settles the record,
// which answerlinks.go relies on.

// errNotYet has an answer wait for the verdict on another answer, or for the end of its wait.
var errNotYet = errors.New("the link is being decided")

// queueAnswer notes a record of the inbox if it is the first answer of its link that is still undecided. The tasks of
// later records may run sooner.
func (j *term) queueAnswer(rec *backend.Delivery) {
	if p, ok := join.PartOf(&rec.Record); ok && p.IsAnswer() {
		j.firstAnswers.LoadOrStore(p.Key, p.Subject)
	}
}

// storeAnswer is storePart for an answer in the inbox. An answer that does not count is stored nowhere.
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
	case c != nil: // endLink notes the verdict
		return &lease{Claim: c, term: j, holder: t, last: p}, nil
	case !j.holds():
		return nil, engine.ErrNotOurs
	case first:
		return nil, co.Links.putVerdict(t.Context(), host, p.Key, linkVerdict{State: LinkAnswered, Answer: p.Subject})
	}
	if moved, err := t.followMovedWait(host, p); moved || err != nil { // it may have left just now
		return nil, err
	}
	v, err := j.verdict(host, p.Key)
	if err != nil || v.State != LinkAnswered || v.Answer != "" && v.Answer != p.Subject { // else it may be a copy of the first
		t.writer.Payloads().Withdraw(p.event.Payload)
	}
	return nil, err
}

// followMovedWait hands an answer on if an edit has moved its wait away from host, and reports whether it has.
func (t joinTask) followMovedWait(host *flow.Step, p *pendingPart) (moved bool, _ error) {
	co := t.co
	n, err := co.Links.Wait(t.Context(), p.Key)
	to := n.host(co.Tables.Current())
	if err != nil || to == nil || to.UID == host.UID {
		return false, err
	}
	return true, co.sendToInbox(t.Context(), t.writer, to, p)
}

// verdict returns the verdict on a link that takes no more answers. It notes one if a former leader has not got that far.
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
			return v, errNotYet // its lease was given back meanwhile, or has just begun
		}
		v.State = LinkOver
	}
	return v, notes.putVerdict(j.ctx, host, key, v)
}
