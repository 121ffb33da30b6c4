package history

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Run is all that is known of a run.
type Run struct {
	Summary
	// Entries are ordered by Began. For a very long run the middle entries are left out, and Omitted counts them.
	Entries []Entry `json:"entries"`
	Omitted int     `json:"omitted,omitempty"`
	// Definitions holds the definition texts that the entries refer to, keyed by digest.
	Definitions map[string]string `json:"definitions,omitempty"`
}

// NumberAttempts renumbers the attempts at each step, so that 1, 1, 2 becomes 1, 2, 3. Numbers can repeat because the engine does not count
// a call that a busy server refuses. Workflow calls need no renumbering.
func (r *Run) NumberAttempts() {
	type leg struct {
		branch, subscription string
		kind                 StepKind
	}
	last := make(map[leg]*Step)
	for _, e := range r.Entries {
		for i := range e.Steps {
			s := &e.Steps[i]
			if s.Subscription == "" || s.Attempt == 0 {
				continue
			}
			of := leg{e.Branch, s.Subscription, s.Kind}
			if before := last[of]; before != nil && before.Error != nil && (before.Pause > 0 || s.Again) {
				s.Attempt = max(s.Attempt, before.Attempt+1)
			}
			last[of] = s
		}
	}
}

// Summary describes a run in a list, without its data. A Store keeps its times with microsecond precision.
type Summary struct {
	Key
	ID         string            `json:"id"`
	Source     string            `json:"source"`
	Type       string            `json:"type,omitempty"`
	Kind       string            `json:"kind,omitempty"`
	Definition string            `json:"definition,omitempty"`
	Version    string            `json:"version,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	Status     Status            `json:"status"`
	Error      *Error            `json:"error,omitempty"`
	Started    time.Time         `json:"started"`
	// Ended is zero while the run is Unfinished. Updated is when the run last did any recorded work.
	Ended   time.Time `json:"ended,omitzero"`
	Updated time.Time `json:"updated"`
	// Calls counts all attempts. Retries excludes each call's first attempt.
	Calls   int `json:"calls"`
	Retries int `json:"retries,omitempty"`
	// Cursor is the position in the list. Pass it as Query.After to get the following runs.
	Cursor string `json:"cursor,omitempty"`

	Progress Progress `json:"-"`
}

// Took returns the time from the run's start to its end, if both were recorded.
func (s *Summary) Took() (_ time.Duration, known bool) {
	// s.Started is reliable only if the run's first entry was recorded. That entry sets Type, so we check Type. But runs that begin in a
	// sidecar never have a Type. So if the run is not a workflow, we also accept any recorded call.
	hasStart := s.Type != "" || s.Kind != "Workflow" && s.Calls > 0
	return s.Ended.Sub(s.Started), hasStart && s.Status != Unfinished && s.Status != Unknown
}

// Progress is the per-branch state that Summary.Add needs between calls. A Store saves it as JSON.
type Progress struct {
	Branches map[string]Standing `json:"b,omitempty"`
	// Labelled records when a task last set each label, in Unix microseconds, so that the newest value wins.
	Labelled map[string]int64 `json:"l,omitempty"`
}

// Standing is the latest known state of one branch of a run.
type Standing struct {
	Seq    int64  `json:"n,omitempty"`
	At     int64  `json:"t"` // Unix microseconds
	Status Status `json:"s"`
	Error  *Error `json:"e,omitempty"`
	// Death is set when the branch's dead letter has been deleted. At and Error then keep describing the original failure, not the
	// deletion. Death is the Seq of the entry that recorded that failure.
	Death int64 `json:"d,omitempty"`
}

// Add merges an entry into the summary. Each entry must be added only once, but the order does not matter.
func (s *Summary) Add(e *Entry) {
	s.Key = e.Key
	s.ID, s.Source, s.Type, s.Kind = cmp.Or(s.ID, e.ID), cmp.Or(s.Source, e.Source), cmp.Or(s.Type, e.Type), cmp.Or(s.Kind, e.Kind)
	if e.Definition != "" && (s.Definition == "" || e.Ended.After(s.Updated)) {
		s.Definition, s.Version = e.Definition, e.Version
	}
	for _, t := range [...]time.Time{e.Accepted, e.Began, e.Ended} {
		if !t.IsZero() && (s.Started.IsZero() || t.Before(s.Started)) {
			s.Started = t
		}
		if t.After(s.Updated) {
			s.Updated = t
		}
	}
	for name, value := range e.Labels {
		if s.Labels == nil {
			s.Labels = make(map[string]string, len(e.Labels))
		}
		switch at, known := max(0, e.Labelled.UnixMicro()), s.Progress.Labelled[name]; {
		case at == known:
			s.Labels[name] = max(s.Labels[name], value)
		case at > known:
			if s.Progress.Labelled == nil {
				s.Progress.Labelled = make(map[string]int64)
			}
			s.Labels[name], s.Progress.Labelled[name] = value, at
		}
	}
	for i := range e.Steps {
		if step := &e.Steps[i]; step.Kind == Call || step.Kind == Emit {
			s.Calls++
			if step.Attempt > 1 || step.Again {
				s.Retries++
			}
		}
	}
	s.Progress.add(e)
	s.Status, s.Error, s.Ended = s.Progress.outcome()
}

func (p *Progress) add(e *Entry) {
	for _, branch := range e.Opens {
		p.merge(branch, Standing{Status: Unfinished})
	}
	if e.Status == "" {
		return
	}
	next := Standing{Seq: e.Seq, At: e.Ended.UnixMicro(), Status: e.Status}
	if e.Error != nil {
		next.Error = new(*e.Error)
		next.Error.Detail = ""
	}
	p.merge(e.Branch, next)
}

func (p *Progress) merge(branch string, next Standing) {
	old, known := p.Branches[branch]
	if known && !next.replaces(old) {
		old, next = next, old
	}
	if wasLetter := next.Status == Faulted && (next.Error == nil || next.Death > 0); wasLetter {
		if old.Status == Dead {
			old.Death = old.Seq
		}
		if old.Death > next.Death {
			next.At, next.Error, next.Death = old.At, old.Error, old.Death
		}
		next.Error = cmp.Or(next.Error, old.Error)
	}
	if p.Branches == nil {
		p.Branches = make(map[string]Standing, 1)
	}
	p.Branches[branch] = next
}

func (s Standing) replaces(old Standing) bool {
	if s.Seq == old.Seq && s.Status == old.Status && (s.Status == Completed || s.Status == Faulted || s.Status == Cancelled) {
		return s.At < old.At // the same end was reported twice, for example after a crash, so keep the earlier time
	}
	if order := cmp.Or(cmp.Compare(s.Seq, old.Seq), cmp.Compare(s.At, old.At)); order != 0 {
		return order > 0
	}
	return old.Status == Unfinished || s.Status != Unfinished && weight(s.Status) > weight(old.Status)
}

func (p *Progress) outcome() (status Status, failure *Error, ended time.Time) {
	var last int64
	for _, name := range slices.Sorted(maps.Keys(p.Branches)) {
		b := p.Branches[name]
		if name == OtherBranches && len(p.Branches) > 1 {
			continue
		}
		if others, said := p.Branches[OtherBranches]; said && b.Status == Unfinished && (others.Status != Unknown || b.At <= others.At) {
			b = others
		}
		if last = max(last, b.At); weight(b.Status) > weight(status) {
			status, failure = b.Status, b.Error
		}
	}
	if status == "" || status == Unfinished {
		return Unfinished, nil, time.Time{}
	}
	return status, failure, time.UnixMicro(last).UTC()
}

func weight(s Status) int { return slices.Index(Statuses(), s) }
