package workflow

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// state is the persistent part of a run. It is stored as JSON, so later releases must be able to read its fields.
type state struct {
	// Files must be the first field, because FilesIn reads only the start of the JSON.
	Files []*File `json:"files,omitempty"`

	ID      string `json:"id"`
	Tasks   int    `json:"tasks"` // number of tasks started since the last wait
	Context *value `json:"context"`
	Root    *frame `json:"root"`
	// Mail holds late answers and events not yet consumed. Heard holds hashes of recently consumed events, to drop duplicates.
	Mail  []*bufferedMail `json:"letters,omitempty"`
	Heard []string        `json:"heard,omitempty"`
	// Calls that start before UnsureUntil may already have been sent by another process. See unsure.go.
	UnsureUntil moment `json:"unsureUntil,omitempty"`
	// Moved is when the run's latest migration to another definition was requested.
	Moved moment `json:"moved,omitempty"`
	// Bookmark is an opaque string that the caller saves with the run; see SetBookmark.
	Bookmark string `json:"bookmark,omitempty"`
}

// frame is a run's progress through one task list: which task is current, and how far that task has got.
type frame struct {
	// Round distinguishes the child frames of one task. It is the number of the loop iteration, fork branch or try attempt.
	Round int `json:"round,omitempty"`
	// Lap counts how often a "then" directive has jumped backwards in the list.
	Lap int `json:"lap,omitempty"`
	At  int `json:"at,omitempty"`
	// FormerName is the task's original name if a migration renamed it. It keeps the idempotency keys of its calls unchanged.
	FormerName string `json:"formerName,omitempty"`
	// Exited is set if a task ended its list with "then: exit". Lost is set if this is a branch of a racing fork, and it failed while
	// others were still running.
	Exited bool `json:"exited,omitempty"`
	Lost   bool `json:"lost,omitempty"`
	// Raw is the current task's input before "input.from" is applied. Input is the result, or nil until the task starts. After the last
	// task, Raw holds the task list's output.
	Raw      *value   `json:"raw"`
	Input    *value   `json:"input,omitempty"`
	Started  moment   `json:"started,omitempty"`
	Deadline moment   `json:"deadline,omitempty"`
	Children []*frame `json:"children,omitempty"`

	// Until is when a wait task, or the delay before a retry, ends.
	Until moment `json:"until,omitempty"`

	// In a loop, Items is the list to loop over, Next is the next iteration to start, and Outputs collects a parallel loop's results. In a
	// listen task, Items lists the awaited events, and Outputs holds the events that have arrived.
	Items   *value `json:"items,omitempty"`
	Next    int    `json:"next,omitempty"`
	Outputs *value `json:"outputs,omitempty"`
	// UsualNames lets a listen task that waits for the correlation value 7.0 accept 7 too. It maps the Wait.Name computed from "7.0" to the
	// one computed from "7". An event with either name ends the wait.
	UsualNames map[string]string `json:"usualNames,omitempty"`

	// Caught is the error that a try task's catch is handling.
	Caught          *Error `json:"caught,omitempty"`
	AttemptDeadline moment `json:"attemptDeadline,omitempty"`

	// Arguments holds the evaluated inputs of the task's call. Result or Failure is set when the call completes.
	Arguments *value `json:"arguments,omitempty"`
	Result    *value `json:"result,omitempty"`
	Failure   *Error `json:"failure,omitempty"`
	effect    *Effect
	called    Wait // the task's latest call, which outlasts forgetEffect; see Step.Interrupted
	guarded   bool // that call's failure may be caught, or the call must not be repeated
	// Promise is set if the server will answer later, through a callback URL. Asked counts the earlier attempts whose callback failed or
	// timed out. The count is part of the call's idempotency key, so that each retry gets a new callback URL.
	Promise *promise `json:"promise,omitempty"`
	Asked   int      `json:"asked,omitempty"`
	// Unsure is set if the server may still be processing an earlier attempt at this call, and so may answer a retry with 409. Conflict is
	// when the first such 409 came.
	Unsure   bool   `json:"unsure,omitempty"`
	Conflict moment `json:"conflict,omitempty"`
	// LimitKey groups calls for the task's rate or concurrency limit, for example by customer. It is evaluated along with Arguments.
	LimitKey string `json:"limitKey,omitempty"`
	// These fields keep a delayed call from carrying an old timestamp. If Arguments use the current time, Dated is when they were
	// evaluated. If stale is set (see Run.Refresh), the next Advance evaluates them again.
	Dated moment `json:"dated,omitempty"`
	stale bool
	// Attempts is nil until an attempt has failed.
	Attempts *Attempts `json:"attempts,omitempty"`
	// A call's timeout is paused while the call is queued on our side. Left then holds the remaining milliseconds, and Deadline is ignored.
	// Otherwise Left is 0.
	Left  moment `json:"left,omitempty"`
	clock *callTime
	taped timers // the timers as of the last recorded Advance, so that only changes need to be recorded
}

// moment is a time in Unix milliseconds. 0 means unset.
type moment int64

func momentOf(t time.Time) moment { return moment(t.UnixMilli()) }
func (m moment) time() time.Time  { return time.UnixMilli(int64(m)).UTC() }

// only returns f's single child frame, creating it with input if necessary.
func (f *frame) only(input *value) *frame {
	if f.Children == nil {
		f.Children = []*frame{{Raw: input}}
	}
	return f.Children[0]
}

func (f *frame) forgetEffect() {
	if f.Promise != nil {
		f.called.Name = f.Promise.Name
	}
	if f.Promise != nil && f.Promise.Until != 0 {
		f.Asked, f.Unsure = f.Asked+1, false
	}
	f.Unsure, f.Conflict = f.Unsure || f.effect != nil, 0 // aborting a call in flight leaves its outcome unknown
	f.Arguments, f.Result, f.Failure, f.effect, f.Promise, f.Attempts = nil, nil, nil, nil, nil, nil
	f.Left, f.clock = 0, nil
}

func (f *frame) walk(visit func(*frame)) {
	visit(f)
	for _, child := range f.Children {
		child.walk(visit)
	}
}

// eachReference calls visit with the address of each *value field that is set in the state.
func (s *state) eachReference(visit func(**value)) {
	visit(&s.Context)
	s.Root.walk(func(f *frame) {
		for _, field := range [...]**value{&f.Raw, &f.Input, &f.Items, &f.Outputs, &f.Arguments, &f.Result} {
			if *field != nil {
				visit(field)
			}
		}
	})
}

// eachValue calls visit once for each distinct non-nil value among the run's values and the given extra ones.
func (r *Run) eachValue(visit func(*value), others ...*value) {
	r.visits++
	once := func(v *value) {
		if v != nil && v.visit != r.visits {
			v.visit = r.visits
			visit(v)
		}
	}
	r.state.eachReference(func(field **value) { once(*field) })
	for _, v := range others {
		once(v)
	}
}

// Size estimates the bytes of the run's data as JSON, with shared parts expanded.
func (r *Run) Size() int { return r.size() }

// size is like Size, but includes any extra values given.
func (r *Run) size(others ...*value) (size int) {
	r.eachValue(func(v *value) { size += v.size }, others...)
	return size
}

// saved is the JSON form of a run. Each data value is stored once in Values, and the state refers to it by index.
type saved struct {
	Format int `json:"format"`
	state
	Values     []json.RawMessage `json:"values"`
	Definition json.RawMessage   `json:"definition"`
	// Kinds records the Go types of scalars where JSON would lose them (see values.KindsOf). It is keyed by index in Values.
	Kinds map[int]string `json:"kinds,omitempty"`
	// Repeats records which parts of Values shared memory, so that Restore can share them again. See values.Folding.
	Repeats []byte `json:"repeats,omitempty"`
}

// These are the format versions of a saved run. escapedFormat adds escapes for values that JSON cannot hold; see values.Escape.
const (
	plainFormat   = 1
	escapedFormat = 2
	// foldedFormat extends escapedFormat: data that the run refers to several times is written once, and as null after that. Older releases
	// cannot read this format, so we use it only for runs that would be too large for them anyway.
	foldedFormat = 3
	// filesFormat marks a run that refers to files. It is encoded like foldedFormat. It has its own number so that older releases reject
	// the run, instead of loading it without its files.
	filesFormat = 4
)

// MaxSaved is the maximum size of Save's result, in bytes. JSON escaping can expand one byte of a string to six.
const MaxSaved = 16 * MaxData

// MarshalJSON encodes v as its index in saved.Values.
func (v *value) MarshalJSON() ([]byte, error) {
	return strconv.AppendInt(nil, int64(v.number), 10), nil
}

func (v *value) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, &v.number) }

// Save serializes the run as JSON. It includes the definition, so that a run finishes with the definition that it started with.
func (r *Run) Save() []byte {
	s := saved{Format: plainFormat, state: r.state, Definition: json.RawMessage(r.program.Text), Kinds: map[int]string{}}
	r.startMeter(func() time.Time { return r.now })
	defer r.meter.LeaveGate()
	r.meter.Needs(meter.WritingCopies * max(r.valueMemory(), r.entered))
	var all []any
	r.eachValue(func(v *value) { v.number, all = len(all), append(all, v.data) })
	if size := r.Size(); size > MaxData/16 { // record which parts are shared, but only in a large run, where it pays off
		f := values.Folding{Omits: size > MaxData, First: map[values.Identity]int{}}
		values.EachPart(all, f.Fold, true)
		if s.Repeats = f.Repeats; f.Omits && f.Repeats != nil {
			s.Format = foldedFormat
		}
	}
	if r.state.Files != nil {
		s.Format = filesFormat
	}
	for i, data := range all {
		var lost values.Loss
		if lost.Add(data); lost.Content {
			s.Format = max(s.Format, escapedFormat)
		}
		if lost.Kinds {
			s.Kinds[i] = ""
		}
	}
	for i, data := range all {
		if all[i] = nil; s.Format >= escapedFormat {
			data = values.Escape(data)
		}
		if _, needed := s.Kinds[i]; needed {
			s.Kinds[i] = values.KindsOf(data)
		}
		s.Values = append(s.Values, values.Encode(data))
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // escaping would make the saved definition differ from Program.Text
	_ = encoder.Encode(s)        // cannot fail, because all parts are valid JSON
	return text.Bytes()
}

// Restore loads a run from the output of Save. It does not validate the text, which must therefore come from a trusted source.
// The callback is Compile or a caching wrapper around it.
func Restore(text []byte, program func(text string) (*Program, error)) (*Run, error) {
	var s saved
	if err := json.Unmarshal(text, &s); err != nil {
		return nil, fmt.Errorf("read stored run: %w", err)
	}
	if s.Format < plainFormat || s.Format > filesFormat {
		return nil, fmt.Errorf("the run was stored in format %d, by a newer release: redrive it there", s.Format)
	}
	p, err := program(string(s.Definition))
	if err != nil {
		return nil, fmt.Errorf("compile the definition of a stored run: %w", err)
	}
	all := make([]any, len(s.Values))
	for i, text := range s.Values {
		data, err := values.DecodeAll(text)
		if err != nil {
			return nil, fmt.Errorf("read stored run: %w", err)
		}
		if kinds := s.Kinds[i]; kinds != "" {
			data = values.WithKinds(data, kinds)
		}
		if s.Format >= escapedFormat {
			data = values.Unescape(data)
		}
		all[i] = data
	}
	if s.Repeats != nil {
		values.Unfold(all, s.Repeats)
	}
	restored := make([]*value, len(all))
	for i, data := range all {
		restored[i] = &value{data: data, decoded: true}
	}
	s.eachReference(func(field **value) { *field = restored[(*field).number] })
	r := &Run{program: p, state: s.state}
	if s.Repeats != nil {
		r.takeCensus(false)
		r.entered = r.ledger.counted.Memory
		return r, nil
	}
	for _, v := range restored {
		e := values.Measure(v.data, MaxSaved)
		v.size, v.memory, r.entered = e.Size(), e.Memory, r.entered+e.Memory
	}
	return r, nil
}
