package channel

import (
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// The leader takes the first answer of a link in the order of the inbox. It notes that verdict before it settles the record,
// which answerlinks.go relies on.

// errNotYet has an answer wait for the verdict on another answer, or for the end of its wait.
var errNotYet = errors.New("the link is being decided")

// queueAnswer notes a record of the inbox if it is the first answer of its link that is still undecided. The tasks of
// later records may run sooner.
func (j *joinTerm) queueAnswer(rec *backend.Delivery) {
	if p, ok := join.PartOf(&rec.Record); ok && p.IsAnswer() {
		j.firstAnswers.LoadOrStore(p.Key, p.Subject)
	}
}

// storeAnswer is storePart for an answer in the inbox. An answer that does not count is stored nowhere.
func (out *writer) storeAnswer(host *flow.Step, p *pendingPart) (ended *heldWait, err error) {
	d := out.r.d
	j := d.joins.led(host.UID)
	if j == nil {
		return nil, errNotOurs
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
		return out.storeAnswerForRun(host, p)
	}
	if !j.Waits(p.Key) {
		if moved, err := out.followMovedWait(host, p); moved || err != nil {
			return nil, err
		}
	}
	rec, err := out.partRecord(host, p)
	if err != nil {
		return nil, err
	}
	switch c, first, err := j.AddAnswer(out.r.work, &p.Part, &rec); {
	case err != nil:
		return nil, err
	case c != nil: // endLink notes the verdict
		return &heldWait{Claim: c, term: j, from: *out.at, last: p.event.Payload}, nil
	case !j.holds():
		return nil, errNotOurs
	case first:
		return nil, d.linkNotes().putVerdict(out.r.work, host, p.Key, linkVerdict{LinkAnswered, p.Subject})
	}
	if moved, err := out.followMovedWait(host, p); moved || err != nil { // it may have left just now
		return nil, err
	}
	v, err := j.verdict(host, p.Key)
	if err != nil || v.state != LinkAnswered || v.answer != "" && v.answer != p.Subject { // else it may be a copy of the first
		out.stored.Withdraw(p.event.Payload)
	}
	return nil, err
}

// followMovedWait hands an answer on if an edit has moved its wait away from host, and reports whether it has.
func (out *writer) followMovedWait(host *flow.Step, p *pendingPart) (moved bool, _ error) {
	d := out.r.d
	n, err := d.linkNotes().wait(out.r.work, p.Key)
	to := n.host(d.tables.Current())
	if err != nil || to == nil || to.UID == host.UID {
		return false, err
	}
	rec, err := out.partRecord(to, p)
	if err != nil {
		return true, err
	}
	return true, d.sides.Publish(out.r.work, to, sidelog.JoinInbox, &rec)
}

// verdict returns the verdict on a link that takes no more answers. It notes one if a former leader has not got that far.
func (j *joinTerm) verdict(host *flow.Step, key join.Key) (linkVerdict, error) {
	notes := j.r.d.linkNotes()
	claimed := j.Claimed(key)
	v, err := notes.verdict(j.ctx, host, key)
	switch {
	case err != nil, v.state != LinkOpen:
		return v, err
	case claimed:
		return v, errNotYet
	}
	recs, err := j.PartHeaders(j.ctx, key)
	if err != nil {
		return v, err
	}
	for _, r := range recs {
		if p, _ := join.PartOf(r); p.IsAnswer() {
			v = linkVerdict{LinkAnswered, p.Subject}
		}
	}
	if v.state == LinkOpen {
		if !j.Closed(key) {
			return v, errNotYet // its claim was given back meanwhile, or has just begun
		}
		v.state = LinkOver
	}
	return v, notes.putVerdict(j.ctx, host, key, v)
}
