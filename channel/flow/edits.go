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
// The header is not signed, because anyone who can forge it could just as easily write directly to another step's log.
const stepsHeader = "sidestep-steps"

const (
	// sumBytes is the length of a step's address hash in base64. 36 bits make a collision among a hundred steps very unlikely.
	sumBytes = 6
	// maxRecordedSteps is the maximum number of steps that a record's header lists. Longer flows get no list, so after a change
	// to such a flow, a stored event goes to whichever step now has its step number.
	maxRecordedSteps = 128
)

// Part is a Subscription's role in a Sequence or Parallel. The zero value means that it is in neither.
type Part struct {
	// Flow identifies the Sequence or Parallel within its namespace.
	Flow string
	// Number is the index of the step or branch, from 0.
	Number int
	// Parallel is set for a Subscription in a branch of a Parallel. Filter is also set if the Subscription is the branch's filter.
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
		return "" // ignore a malformed header, which Sidestep cannot have written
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

// from returns the list without its first i steps. Step i becomes step 0, so its events can be stored in the first step's log.
func (s Steps) from(i int) Steps { return s[i*sumBytes:] }

// ErrStepRemoved says that an event's step is no longer in its flow.
var ErrStepRemoved = errors.New("step removed")

// For returns the step that should receive an event read from s's log, given the flow's steps when the event was stored. See StepFor.
func (s *Step) For(were Steps) (*Step, error) { return s.StepFor(were, Way{}) }

// StepFor returns the step that should receive an event read from s's log. That is s, unless the flow was edited after the event was
// stored. It returns nil if s belongs to a Parallel branch that was added since.
//
// "were" lists the flow's steps when the event was stored (RecordedSteps). "way" says which flow version the event follows (Run.Way).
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
	return s, nil // the right step is temporarily missing from the table, so leave the event at s
}

// Home decides where an event in s's log belongs after a flow edit. It returns the step whose log should hold the event, and the flow
// versions to store with it.
//
// Logs are named by step number. If the event's step has a new number, the event moves to that log. If the step was removed, the event
// stays where it is. But if the Sequence is now too short to have that log, the event goes to the log of step 0, which always exists.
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

// PartlyChosen finds the flows in which the predicate selects some steps but not all, and returns the UIDs of all their steps. To find
// every event of the selected steps, search the logs of all these steps: a flow edit can leave an event in another step's log.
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

// NewSince reports whether s is a new step, compared with the given earlier list of its flow's steps.
func (s *Step) NewSince(were Steps) bool {
	now := s.Steps()
	return were != "" && now != "" && were != now && !slices.Contains(were.match(now), s.Part.Number)
}

// Steps returns the current step list of s's flow, to be stored with each event for s. It returns "" if s is not in a flow.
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

// editsAfter returns the edit times of each flow in v. A flow that differs from the previous View counts as edited now. All other flows
// keep their times from the given map.
func (v *View) editsAfter(former *View, earlier map[flowName]Edits, now time.Time) map[flowName]Edits {
	all := make(map[flowName]Edits)
	held := make(map[string]bool) // steps of deleted flows that still have events; recreating such a step is an edit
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

// Steps returns the current version of c's flow, which is stored with each event that enters c. It returns "" if c is not in a flow. A
// Sequence's first channel returns "" too: its events need no version, because they go to whichever step is first.
func (c *Channel) Steps() Steps { return c.steps }
