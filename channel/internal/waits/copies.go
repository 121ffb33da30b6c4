package waits

import "github.com/sidestep-dev/sidestep/channel/flow"

// endCopies is called before a part is added to the join of a Trigger. An event that is posted twice is two runs, and one part. Only
// one of its records will be joined, and nothing says which: so history hears now that both have arrived.
func (t visit) endCopies(j *term, host *flow.Step, p *pendingPart) {
	if host.Channel.Trigger == nil || p.IsLate() || !j.Knows(&p.Part) {
		return
	}
	t.reporter.Joined(host, p.event)
	recs, err := j.PartHeaders(t.Context(), p.Key)
	if err != nil || len(recs) == 0 {
		return // history holds up no join
	}
	for _, other := range t.room.assemble(host, recs).Pieces {
		if other.ID == p.ID && other.Event != nil {
			t.reporter.Joined(host, other.Event)
		}
	}
}
