package flow

import (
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
	return parseSteps(HeaderValue(r, stepsHeader))
}

func parseSteps(s string) Steps {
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

// from returns the steps from number i on. In a record of the first step they say that the event is for that step.
func (s Steps) from(i int) Steps { return s[i*sumBytes:] }

// ErrStepRemoved says that an event's step is no longer in its flow.
var ErrStepRemoved = errors.New("step removed")

// For is StepFor for an event that has no Way.
func (s *Step) For(were Steps) (*Step, error) { return s.StepFor(were, Way{}) }

// StepFor returns the step of the same flow that now gets an event that was stored for s, when the flow's steps were as
// given. It returns nil if no step does, as s is a branch that is newer than the event.
func (s *Step) StepFor(were Steps, way Way) (*Step, error) {
	r, n := s.row, s.Part.Number
	switch {
	case s.Unedited(were, way), were == "" && s.inFlow():
		return s, nil
	case n >= were.Len() && were != "" && s.Part.Filter:
		return nil, nil
	}
	order, i, known := r.locate(s, were, way)
	if !known {
		return s, nil
	}
	switch to := r.fates(order, r.sums)[i]; {
	case !to.isOne():
		return nil, ErrStepRemoved
	case r.steps[to.now[0]] != nil:
		return r.steps[to.now[0]], nil
	}
	return s, nil // the table lacks the step for a moment
}

// Home returns where an event that is stored for s can stay, and the Steps and the Way that it has there. That is with its
// step. If a Sequence has lost both the step and the number of s, it is with the first step, which is always there.
func (s *Step) Home(were Steps, way Way) (*Step, Steps, Way) {
	if way.Began == "" {
		way.Began = were
	}
	switch to, _ := s.StepFor(were, way); {
	case to != nil && to != s:
		return to, to.Steps(), way.Leaving(s)
	case to == s, s.inFlow(), s.Part.Parallel, s.row.steps[0] == nil:
		return s, were, way
	}
	order, i, _ := s.row.locate(s, were, way)
	return s.row.steps[0], order.from(i), way.following(order)
}

// PartlyChosen returns the UIDs of all steps of each flow that has both chosen steps and others. After an edit, the logs of any of
// these steps may have events for a chosen step, or for another.
func (v *View) PartlyChosen(chooses func(*Step) bool) map[string]bool {
	some, others := make(map[*row]bool), make(map[*row]bool)
	for _, s := range v.steps {
		switch {
		case s.row == nil:
		case chooses(s):
			some[s.row] = true
		default:
			others[s.row] = true
		}
	}
	uids := make(map[string]bool)
	for uid, s := range v.steps {
		if some[s.row] && others[s.row] {
			uids[uid] = true
		}
	}
	return uids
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
	held := make(map[string]bool) // a held flow may return with other steps
	for _, c := range former.table.Held {
		for _, s := range c.Subscriptions {
			held[s.UID] = s.Part.Flow != ""
		}
	}
	for uid, s := range v.steps {
		name, was := s.flowName(), former.steps[uid]
		edits, known := earlier[name]
		if was == nil && (held[uid] || former.ByLog(s.Channel.log) != nil) || was != nil && was.Steps() != s.Steps() {
			all[name] = Edits{Last: now, Before: edits.Last}
		} else if _, noted := all[name]; known && !noted {
			all[name] = edits
		}
	}
	return all
}

// Removed reports whether the flow of s goes on without it.
func (s *Step) Removed() bool { return s.row != nil && !s.inFlow() }

func (s *Step) inFlow() bool { return s.inRow }

// Steps returns which steps the flow has, for the record of an event that enters the channel. "": it is in
// none, or is the first of a Sequence. Such an event begins at the first step, whichever that is by then.
func (c *Channel) Steps() Steps { return c.steps }
