package flow

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// row lists the steps of one flow by number. A Sequence has one row. A Parallel has two: one for its branches' subscribers and
// one for their filters.
type row struct {
	key   rowKey
	sums  Steps
	steps []*Step // nil for steps that are missing from the table
	// complete is false while an edit of the flow is only partly applied.
	complete bool
	parallel bool
	// past is the flow's version history, newest last. Half-applied edits are left out. It is atomic because View.Recall adds older
	// versions concurrently with readers.
	past     atomic.Pointer[[]Version]
	recalled atomic.Pointer[time.Time]
}

type rowKey struct {
	namespace, flow string
	filter          bool
}

type rows map[rowKey]*row

// members holds the subscriptions of one flow in a table, indexed by step number.
type members struct {
	live, all []*Subscription // live excludes draining subscriptions
	stored    []Version       // see Channel.Versions
}

// newRows returns the step lists of the flows in t. The second argument, from the previous table, supplies their version histories.
func newRows(t *Table, former rows) rows {
	found := make(map[rowKey]*members)
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			if s.Part.Flow == "" {
				continue
			}
			m := found[s.rowKey()]
			if m == nil {
				m = new(members)
				found[s.rowKey()] = m
			}
			m.add(c, s)
		}
	}
	all := make(rows, len(found))
	for key, m := range found {
		r, past := &row{key: key}, m.stored
		if len(past) == 0 {
			past = former[key].versions()
		}
		r.past.Store(&past)
		if key.filter {
			r.fillWithFilters(m, found[rowKey{key.namespace, key.flow, false}])
		} else {
			r.fill(m)
		}
		if len(r.steps) > 0 {
			all[key] = r
		}
	}
	return all
}

func (m *members) add(c *Channel, s *Subscription) {
	n := min(s.Part.Number, maxRecordedSteps)
	place := func(list []*Subscription, replace bool) []*Subscription {
		list = append(list, make([]*Subscription, max(0, n+1-len(list)))...)
		if replace || list[n] == nil {
			list[n] = s
		}
		return list
	}
	if m.all = place(m.all, !c.Draining); !c.Draining {
		m.live = place(m.live, true)
	}
	if len(c.Versions) > 0 {
		m.stored = c.Versions
	}
}

// fill sets the flow's current version from its subscriptions, leaving out the removed ones that are still draining. If a whole Sequence
// was deleted, it keeps its last version, so that its remaining events can still find their steps.
func (r *row) fill(m *members) {
	r.parallel = m.all[len(m.all)-1].Part.Parallel
	subs := m.live
	past := r.versions()
	switch last := len(past) - 1; {
	case r.parallel, isComplete(subs):
	case last >= 0 && isPartOf(m, past[last].Steps):
		r.sums, r.complete = past[last].Steps, true
		r.steps = make([]*Step, r.sums.Len())
		return
	case len(subs) == 0 && isComplete(m.all):
		// The Sequence was deleted, so all its steps are draining. Steps that an earlier edit removed may still be draining too, at the end
		// of the list. To leave them out, end the list at the first step that sends to the flow's reply address.
		reply := m.all[len(m.all)-1].Reply
		subs = m.all[:1+slices.IndexFunc(m.all, func(s *Subscription) bool { return sameDestination(s.Reply, reply) })]
	}
	addresses := addressesOf(subs)
	r.sums, r.steps = StepsAt(addresses...), make([]*Step, len(subs))
	if r.complete = isComplete(subs) || r.parallel && !slices.Contains(subs, nil); r.complete && r.sums != "" {
		r.remember(addresses, repliesOf(subs))
	}
}

// repliesOf returns the concatenated hashes of the reply addresses of a Parallel's branches.
func repliesOf(subs []*Subscription) (all Steps) {
	for _, s := range subs {
		if s.Part.Parallel {
			all += StepsAt(s.replyAddress())
		}
	}
	return all
}

// fillWithFilters is like fill, for the filters of a Parallel. We recognize a step after an edit by its address, but most filters have no
// address. So a filter is identified by its own address plus that of its branch's subscriber.
func (r *row) fillWithFilters(m, branches *members) {
	var addresses []string
	for n, s := range m.live {
		if s != nil && branches != nil && n < len(branches.live) && branches.live[n] != nil && branches.live[n].address() != "" {
			addresses = append(addresses, make([]string, n-len(addresses))...)
			addresses = append(addresses, s.address()+" "+branches.live[n].address())
		}
	}
	r.sums, r.steps, r.parallel, r.complete = StepsAt(addresses...), make([]*Step, len(addresses)), true, !slices.Contains(addresses, "")
	if r.complete && r.sums != "" {
		r.remember(addresses, "")
	}
}

func addressesOf(subs []*Subscription) []string {
	all := make([]string, len(subs))
	for n, s := range subs {
		if s != nil {
			all[n] = s.address()
		}
	}
	return all
}

// isComplete reports whether subs contains all steps of a Sequence. On a cluster they are added, updated and removed one by one.
func isComplete(subs []*Subscription) bool {
	if len(subs) == 0 || slices.ContainsFunc(subs, func(s *Subscription) bool { return s == nil || s.Editing }) {
		return false
	}
	last := subs[len(subs)-1]
	if last.Reply == nil {
		return true
	}
	next := last.Part.Flow + "-" + strconv.Itoa(last.Part.Number+1)
	url := last.Reply.Target.URL
	return last.Reply.Channel != last.Namespace+"/"+next && !strings.Contains(url, "//"+next+"-") && !strings.HasSuffix(url, "/"+next)
}

func sameDestination(a, b *Destination) bool {
	return a == b || a != nil && b != nil && a.Channel == b.Channel && a.Target.URL == b.Target.URL
}

// isPartOf reports whether the subscriptions in m match the given flow version, allowing for missing steps. For example,
// [a - c] matches [a b c], but [a x c] does not. Draining steps beyond the end of the version are ignored.
func isPartOf(m *members, version Steps) bool {
	for n, s := range m.all[:min(len(m.all), version.Len())] {
		if s != nil && StepsAt(s.address()) != version.at(n) {
			return false
		}
	}
	return len(m.live) <= version.Len()
}

func (s *Subscription) rowKey() rowKey { return rowKey{s.Namespace, s.Part.Flow, s.Part.Filter} }

// has reports whether s, a subscription of channel c, is a step in the flow's current version.
func (r *row) has(c *Channel, s *Subscription) bool {
	switch n := s.Part.Number; {
	case r == nil || n >= len(r.steps):
		return false
	case r.parallel || r.sums == "":
		return !c.Draining && (r.sums == "" || r.sums.at(n) != StepsAt(""))
	default:
		return r.sums.at(n) == StepsAt(s.address())
	}
}

// join adds a step to its flow's list of steps, if the step belongs to a flow.
func (all rows) join(one *Step) {
	one.row = all[one.rowKey()]
	if one.inRow = one.row.has(one.Channel, one.Subscription); one.inRow {
		one.row.steps[one.Part.Number] = one
	}
}

// enter returns c updated with its flow's current version, which is then stored with each event that enters the channel. If an older View
// shares c, enter updates and returns a copy.
func (all rows) enter(c *Channel) *Channel {
	var now, begins Steps
	for _, s := range c.Subscriptions {
		switch r := all[s.rowKey()]; {
		case r == nil, c.Draining && !r.has(c, s):
		case s.Part.Parallel || s.Part.Number > 0:
			now = r.sums
		case r.complete:
			begins = r.sums
		}
	}
	if now == c.steps && begins == c.begins {
		return c
	}
	if c.log != "" {
		other := *c
		c = &other
	}
	c.steps, c.begins = now, begins
	return c
}

// address returns the address that events go to.
func (s *Subscription) address() string {
	switch kind := s.kind(); {
	case kind == CallsFlow:
		return s.Calls
	case kind == CallsURL:
		return s.Subscriber.URL
	case kind != PassesOn:
		return string(kind) + ":" + s.Step
	case s.Part.Filter:
		return ""
	}
	return s.replyAddress()
}

func (s *Subscription) replyAddress() string {
	if s.Reply == nil {
		return ""
	}
	return cmp.Or(s.Reply.Channel, s.Reply.Target.URL)
}
