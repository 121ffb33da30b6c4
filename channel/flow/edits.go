package flow

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The steps of a Sequence are known by their numbers, and so are the branches of a Parallel: a
// step's log has its number in its name. After an edit a number may belong to another step, while
// events are stored for the former one. So a stored record says which steps there were:
//
//	sidestep-steps: <sum of step 0><sum of step 1>...
//
// A sum is a short hash of the address that the step has. Together with the number it tells which
// step the event is for, and where that step is now.
//
// The header is not signed. A writer that can forge it can as well write to any other step's log.
const stepsHeader = "sidestep-steps"

const (
	// sumBytes is the length of a sum: 36 bits, so that of a hundred steps no two are taken for the same.
	sumBytes = 6
	// mostSteps limits the flows whose steps are written down. In longer flows an event stays with
	// its step's number.
	mostSteps = 128
)

// Part is a Subscription's role in a Sequence or Parallel. The zero value means that it is in neither.
type Part struct {
	// Flow is the same for all steps or branches, in their namespace.
	Flow string
	// Number of the step or branch.
	Number int
	// Parallel is set for a Subscription in a branch of a Parallel, and Filter too if it is the
	// branch's filter.
	Parallel, Filter bool
}

// Steps are the sums of a flow's steps, in their order. "": it is not known which ones there were.
type Steps string

// RecordedSteps returns the steps that the event's flow had when the record was stored.
func RecordedSteps(r *backend.Record) Steps {
	s := HeaderValue(r, stepsHeader)
	if len(s)%sumBytes != 0 || len(s) > mostSteps*sumBytes {
		return "" // not ours
	}
	return Steps(s)
}

// AppendTo adds the header that says s, if there is anything to say.
func (s Steps) AppendTo(headers []backend.Header) []backend.Header {
	if s == "" {
		return headers
	}
	return append(headers, backend.Header{Name: stepsHeader, Value: string(s)})
}

// StepsAt returns the Steps that have these addresses.
func StepsAt(addresses ...string) Steps {
	if len(addresses) > mostSteps {
		return ""
	}
	var all strings.Builder
	for _, a := range addresses {
		sum := sha256.Sum256([]byte(a))
		all.WriteString(base64.RawURLEncoding.EncodeToString(sum[:])[:sumBytes])
	}
	return Steps(all.String())
}

// Len returns how many steps there are.
func (s Steps) Len() int { return len(s) / sumBytes }

func (s Steps) at(i int) Steps { return s[i*sumBytes : (i+1)*sumBytes] }

// Find returns which number the step has now that had the number n in s. A step that is new takes
// the place of a removed step. It reports false if the step was removed.
func (s Steps) Find(n int, now Steps) (number int, ok bool) {
	to := s.match(now)
	switch {
	case to[n] >= 0:
		return to[n], true
	case n < now.Len() && !slices.Contains(to, n):
		return n, true
	}
	return 0, false
}

// match returns the number in now of each step of s, -1 for a removed step. Two steps may have the
// same address. So the steps before and behind the edit are matched first, as in a diff; a step
// between them that has moved is found by its address.
func (s Steps) match(now Steps) []int {
	to := make([]int, s.Len())
	for i := range to {
		to[i] = -1
	}
	begin, end, shift := 0, s.Len(), now.Len()-s.Len()
	for begin < min(end, now.Len()) && s.at(begin) == now.at(begin) {
		to[begin] = begin
		begin++
	}
	for end > begin && end+shift > begin && s.at(end-1) == now.at(end-1+shift) {
		end--
		to[end] = end + shift
	}
	for i := begin; i < end; i++ {
		for j := begin; j < end+shift; j++ {
			if s.at(i) == now.at(j) && !slices.Contains(to, j) {
				to[i] = j
				break
			}
		}
	}
	return to
}

// ErrStepRemoved is why an event is a dead letter whose step is no longer in its flow.
var ErrStepRemoved = errors.New("step removed")

// For returns the step of the same flow that now gets an event that was stored for s, when the
// flow's steps were as given. It returns nil if no step does, as s is newer than the event.
func (s *Step) For(were Steps) (*Step, error) {
	r, n := s.row, s.Part.Number
	switch {
	case r == nil || r.sums == "" || were == "":
		return s, nil
	case n >= were.Len() && s.Part.Filter:
		return nil, nil
	case n >= were.Len() || were == r.sums:
		return s, nil
	}
	to, ok := were.Find(n, r.sums)
	switch {
	case ok && r.steps[to] != nil:
		return r.steps[to], nil
	case !ok && s.inFlow():
		return nil, ErrStepRemoved
	}
	return s, nil // the step itself was removed, and drains
}

// NewSince reports whether s has come into its flow since that had the given steps.
func (s *Step) NewSince(were Steps) bool {
	now := s.Steps()
	return were != "" && now != "" && were != now && !slices.Contains(were.match(now), s.Part.Number)
}

// Steps returns which steps the flow has, for the record of an event that s has had. "": s is in none.
func (s *Step) Steps() Steps {
	if !s.inFlow() {
		return ""
	}
	return s.row.sums
}

// Edits are the last two times at which this process saw the steps of a flow change; zero if it has not. For a
// channel that is in no flow, a new subscription is a change.
type Edits struct{ Last, Before time.Time }

// flowName names a Sequence or Parallel, or else a channel.
type flowName struct{ namespace, flow, channel string }

func (s *Step) flowName() flowName {
	if s.Part.Flow != "" {
		return flowName{namespace: s.Namespace, flow: s.Part.Flow}
	}
	return flowName{channel: s.Channel.log}
}

// Edits returns when the flow of a subscription was edited.
func (t *Tables) Edits(uid string) Edits {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.current.Load().steps[uid]; s != nil {
		return t.edits[s.flowName()]
	}
	return Edits{}
}

// editsAfter returns the edits of the flows of v: the edits between the former View and v, and the
// earlier edits.
func (v *View) editsAfter(former *View, earlier map[flowName]Edits, now time.Time) map[flowName]Edits {
	all := make(map[flowName]Edits)
	for uid, s := range v.steps {
		name, was := s.flowName(), former.steps[uid]
		edits, known := earlier[name]
		if was == nil && former.ByLog(s.Channel.log) != nil || was != nil && was.Steps() != s.Steps() {
			all[name] = Edits{Last: now, Before: edits.Last}
		} else if _, noted := all[name]; known && !noted {
			all[name] = edits
		}
	}
	return all
}

// Removed reports whether the flow of s goes on without it.
func (s *Step) Removed() bool { return s.row != nil && !s.inFlow() }

func (s *Step) inFlow() bool {
	return s.row != nil && s.Part.Number < len(s.row.steps) && s.row.steps[s.Part.Number] == s
}

// Steps returns which steps the flow has, for the record of an event that enters the channel. "": it is in
// none, or is the first of a Sequence. Such an event begins at the first step, whichever that is by then.
func (c *Channel) Steps() Steps { return c.steps }

// row has the steps of a Sequence by their numbers, or the subscribers of a Parallel's branches, or
// the filters in front of these.
type row struct {
	addresses []string
	sums      Steps
	steps     []*Step
}

type rowKey struct {
	namespace, flow string
	filter          bool
}

type rows map[rowKey]*row

// newRows finds the flows of a table. A step that was removed is in none of them.
func newRows(t *Table) rows {
	all := make(rows)
	for _, filters := range []bool{false, true} {
		for _, c := range t.Channels {
			for _, s := range c.Subscriptions {
				if s.Part.Flow != "" && s.Part.Filter == filters && !c.Draining {
					all.add(s)
				}
			}
		}
	}
	for _, r := range all {
		r.sums, r.steps = StepsAt(r.addresses...), make([]*Step, len(r.addresses))
	}
	return all
}

func (all rows) of(s *Subscription) *row {
	return all[rowKey{s.Namespace, s.Part.Flow, s.Part.Filter}]
}

func (all rows) add(s *Subscription) {
	n, address := min(s.Part.Number, mostSteps), s.address()
	if s.Part.Filter {
		// The branch is known by its filter and by the step behind that: most have no filter.
		branches := all[rowKey{s.Namespace, s.Part.Flow, false}]
		if branches == nil || n >= len(branches.addresses) || branches.addresses[n] == "" {
			return
		}
		address += " " + branches.addresses[n]
	}
	r := all.of(s)
	if r == nil {
		r = new(row)
		all[rowKey{s.Namespace, s.Part.Flow, s.Part.Filter}] = r
	}
	for len(r.addresses) <= n {
		r.addresses = append(r.addresses, "")
	}
	r.addresses[n] = address
}

// join adds the step one to its flow's row, if it is part of a flow.
func (all rows) join(one *Step) {
	one.row = all.of(one.Subscription)
	if r, n := one.row, one.Part.Number; r != nil && !one.Channel.Draining && n < len(r.addresses) && r.addresses[n] != "" {
		r.steps[n] = one
	}
}

// enter returns c with the steps that the records of its events are to name. Another View may have the same
// Channel, so that it is copied if it named others.
func (all rows) enter(c *Channel) *Channel {
	var now Steps
	for _, s := range c.Subscriptions {
		if r := all.of(s); r != nil && !c.Draining && (s.Part.Parallel || s.Part.Number > 0) {
			now = r.sums
		}
	}
	if now == c.steps {
		return c
	}
	if c.log != "" {
		other := *c
		c = &other
	}
	c.steps = now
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
	case s.Part.Filter || s.Reply == nil:
		return ""
	}
	return cmp.Or(s.Reply.Channel, s.Reply.Target.URL)
}
