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

// The steps of a Sequence and the branches of a Parallel are identified by number, and the number is part of their log's name.
// After an edit, a number may refer to a different step while events are still stored for the old one. Each record therefore
// lists the steps that the flow had when the record was stored:
//
//	sidestep-steps: <sum of step 0><sum of step 1>...
//
// A sum is a short hash of a step's address. The sums and the number together identify the step that the event is meant for,
// wherever that step is now.
//
// The header is not signed, because anyone who can forge it could just as well write to another step's log.
const stepsHeader = "sidestep-steps"

const (
	// sumBytes is the length of a step's address hash in base64. 36 bits make a collision among a hundred steps very unlikely.
	sumBytes = 6
	// maxRecordedSteps is the length of the longest flow whose steps are listed in records. In longer flows, a stored event stays
	// with its step number after an edit.
	maxRecordedSteps = 128
)

// Part is a Subscription's role in a Sequence or Parallel. The zero value means that it is in neither.
type Part struct {
	// Flow identifies the Sequence or Parallel within its namespace.
	Flow string
	// Number is the index of the step or branch, from 0.
	Number int
	// Parallel is set for a Subscription in a branch of a Parallel, and Filter too if it is the
	// branch's filter.
	Parallel, Filter bool
}

// Steps identifies a version of a flow by the concatenated address hashes of its steps. "" means that the version is unknown.
type Steps string

// RecordedSteps returns the steps that the event's flow had when the record was stored.
func RecordedSteps(r *backend.Record) Steps {
	return parseSteps(HeaderValue(r, stepsHeader))
}

func parseSteps(s string) Steps {
	if len(s)%sumBytes != 0 || len(s) > maxRecordedSteps*sumBytes {
		return "" // not written by Sidestep
	}
	return Steps(s)
}

// AppendTo appends the header that records s, unless s is empty.
func (s Steps) AppendTo(headers []backend.Header) []backend.Header {
	if s == "" {
		return headers
	}
	return append(headers, backend.Header{Name: stepsHeader, Value: string(s)})
}

// StepsAt returns the Steps of a flow whose steps have the given addresses.
func StepsAt(addresses ...string) Steps {
	if len(addresses) > maxRecordedSteps {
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

// from returns the steps from number i on. Stored with an event in the first step's log, the result addresses the event to step i.
func (s Steps) from(i int) Steps { return s[i*sumBytes:] }

// ErrStepRemoved says that an event's step is no longer in its flow.
var ErrStepRemoved = errors.New("step removed")

// For is like StepFor, for an event without a Way.
func (s *Step) For(were Steps) (*Step, error) { return s.StepFor(were, Way{}) }

// StepFor returns the step that should now receive an event that was stored for s under the flow version were. It returns nil if
// s is a branch that was added after the event was stored.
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
	return s, nil // the step is temporarily missing from the table
}

// Home returns the step whose logs should hold an event that is stored for s, and the Steps and Way to store with it. Normally
// that is the event's own step. If a Sequence has lost both that step and the position of s, it is the first step, which always
// exists.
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

// PartlyChosen returns the UIDs of all steps in flows where chooses selects some steps but not all. After an edit, any log of
// such a flow may hold events for both selected and unselected steps.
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

// NewSince reports whether s was added to its flow after the version were.
func (s *Step) NewSince(were Steps) bool {
	now := s.Steps()
	return were != "" && now != "" && were != now && !slices.Contains(were.match(now), s.Part.Number)
}

// Steps returns the current version of the flow, for the record of an event at s. It returns "" if s is not in a flow.
func (s *Step) Steps() Steps {
	if !s.inFlow() {
		return ""
	}
	return s.row.sums
}

// Edits holds the last two times at which this process saw a flow's steps change, or zero times. For a channel outside any flow,
// adding a subscription counts as a change.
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

// editsAfter returns the edit times of v's flows: those in earlier, updated for the flows that changed between former and v.
func (v *View) editsAfter(former *View, earlier map[flowName]Edits, now time.Time) map[flowName]Edits {
	all := make(map[flowName]Edits)
	held := make(map[string]bool) // a removed flow whose events are held may be recreated with different steps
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

// Removed reports whether s was removed from a flow that still exists.
func (s *Step) Removed() bool { return s.row != nil && !s.inFlow() }

func (s *Step) inFlow() bool { return s.inRow }

// Steps returns the flow version to record with an event that enters the channel. It returns "" outside a flow, and for the first
// channel of a Sequence, whose events start at whichever step is first when they are read.
func (c *Channel) Steps() Steps { return c.steps }
