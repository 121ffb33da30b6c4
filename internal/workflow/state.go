package workflow

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"time"
)

// state is all that a run must remember. It is stored as JSON, so later releases have to read its fields.
type state struct {
	// Files come first, for FilesIn.
	Files []*File `json:"files,omitempty"`

	ID      string `json:"id"`
	Tasks   int    `json:"tasks"` // that have begun since the last wait
	Context *value `json:"context"`
	Root    *frame `json:"root"`
	// Mail waits for a task to take it, and Heard are hashes of the last events that were taken.
	Mail  []*keptMail `json:"letters,omitempty"`
	Heard []string    `json:"heard,omitempty"`
	// UnsureUntil: the run is unsure of the calls that it begins before then. See unsure.go.
	UnsureUntil moment `json:"unsureUntil,omitempty"`
	// Moved is Move.At of the last MoveTo.
	Moved moment `json:"moved,omitempty"`
	// Bookmark is for whoever keeps the tape.
	Bookmark string `json:"bookmark,omitempty"`
}

// frame is a position in a list of tasks, and the progress of the task there.
type frame struct {
	// Round tells the frames of one task apart: it is the number of the loop's round, the fork's branch or the try's attempt.
	Round int `json:"round,omitempty"`
	// Lap counts the directives that have led back in the list.
	Lap int `json:"lap,omitempty"`
	At  int `json:"at,omitempty"`
	// FormerName is the name that the task began with, if a move has renamed it. The keys of its effects keep that name.
	FormerName string `json:"formerName,omitempty"`
	// Exited: the list was left with "exit". Lost: the branch has failed, and others still compete.
	Exited bool `json:"exited,omitempty"`
	Lost   bool `json:"lost,omitempty"`
	// Raw is the input as it came; at the end of the list, the list's output. Input is nil until the task has begun.
	Raw      *value   `json:"raw"`
	Input    *value   `json:"input,omitempty"`
	Started  moment   `json:"started,omitempty"`
	Deadline moment   `json:"deadline,omitempty"`
	Children []*frame `json:"children,omitempty"`

	// Until ends a wait, or the pause before a retry.
	Until moment `json:"until,omitempty"`

	// A loop has Items. A parallel loop has begun the rounds before Next, and collects their Outputs. A listen has both, too.
	Items   *value `json:"items,omitempty"`
	Next    int    `json:"next,omitempty"`
	Outputs *value `json:"outputs,omitempty"`
	// UsualNames are further names that a listen waits for, by the written ones: see listen.go.
	UsualNames map[string]string `json:"usualNames,omitempty"`

	// A try has Caught an error once its catch runs.
	Caught          *Error `json:"caught,omitempty"`
	AttemptDeadline moment `json:"attemptDeadline,omitempty"`

	// An effect is made of Arguments, and ends with Result or Failure.
	Arguments *value `json:"arguments,omitempty"`
	Result    *value `json:"result,omitempty"`
	Failure   *Error `json:"failure,omitempty"`
	effect    *Effect
	// Its call may end with a Promise. Asked counts the broken promises: their links are spent, so the next call has a new key.
	Promise *promise `json:"promise,omitempty"`
	Asked   int      `json:"asked,omitempty"`
	// Unsure: an attempt under the call's key may still be at work. Conflict is when the server has first said so.
	Unsure   bool   `json:"unsure,omitempty"`
	Conflict moment `json:"conflict,omitempty"`
	// LimitKey is evaluated with the Arguments.
	LimitKey string `json:"limitKey,omitempty"`
	// Attempts is nil until one has failed.
	Attempts *Attempts `json:"attempts,omitempty"`
	// Left, unless 0, is the milliseconds of a call's timeout that stands still, in place of Deadline: see calltime.go.
	Left  moment `json:"left,omitempty"`
	clock *callTime
	taped timers // as Replay has them
}

// moment is a time in Unix milliseconds; 0 is none.
type moment int64

func momentOf(t time.Time) moment { return moment(t.UnixMilli()) }
func (m moment) time() time.Time  { return time.UnixMilli(int64(m)).UTC() }

// only returns the frame's one child, which begins with the input.
func (f *frame) only(input *value) *frame {
	if f.Children == nil {
		f.Children = []*frame{{Raw: input}}
	}
	return f.Children[0]
}

func (f *frame) forgetEffect() {
	if f.Promise != nil && f.Promise.Until != 0 {
		f.Asked, f.Unsure = f.Asked+1, false
	}
	f.Unsure, f.Conflict = f.Unsure || f.effect != nil, 0 // a call that is under way is cut off
	f.Arguments, f.Result, f.Failure, f.effect, f.Promise, f.Attempts = nil, nil, nil, nil, nil, nil
	f.Left, f.clock = 0, nil
}

func (f *frame) walk(visit func(*frame)) {
	visit(f)
	for _, child := range f.Children {
		child.walk(visit)
	}
}

// eachReference visits the fields that refer to a value.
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

// eachValue visits each value of the run once, and some others, which may be nil.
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

// Size returns about how many bytes the run's data has as JSON, with its shared parts written out.
func (r *Run) Size() (size int) {
	r.eachValue(func(v *value) { size += v.size })
	return size
}

// saved is a run as JSON. Its frames refer to values by their positions.
type saved struct {
	Format int `json:"format"`
	state
	Values     []json.RawMessage `json:"values"`
	Definition json.RawMessage   `json:"definition"`
	// Kinds has the result of kindsOf for the values that need it, by their positions.
	Kinds map[int]string `json:"kinds,omitempty"`
	// Repeats are the shared parts of the Values: see sharing.go.
	Repeats []byte `json:"repeats,omitempty"`
}

// The formats of a saved run: see exact.go.
const (
	plainFormat   = 1
	escapedFormat = 2
	// foldedFormat is escapedFormat with null for each repeat. It is only for runs that releases without it fail as too large.
	foldedFormat = 3
	// filesFormat is foldedFormat for a run with files, which releases without it would lose.
	filesFormat = 4
)

// MaxSaved bounds the result of Save, in bytes. JSON may need six bytes for one of a text.
const MaxSaved = 16 * MaxData

// MarshalJSON implements json.Marshaler.
func (v *value) MarshalJSON() ([]byte, error) {
	return strconv.AppendInt(nil, int64(v.number), 10), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *value) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, &v.number) }

// Save returns the run as JSON, with its definition: a run ends by the definition with which it began.
func (r *Run) Save() []byte {
	s := saved{Format: plainFormat, state: r.state, Definition: json.RawMessage(r.program.Text), Kinds: map[int]string{}}
	r.startMeter(func() time.Time { return r.now })
	defer r.meter.leaveGate()
	r.meter.needs(writingCopies * max(r.valueMemory(), r.entered))
	var values []any
	r.eachValue(func(v *value) { v.number, values = len(values), append(values, v.data) })
	if size := r.Size(); size > MaxData/16 { // a small run loses little with its sharing
		f := folding{omits: size > MaxData, first: map[identity]int{}}
		eachPart(values, f.fold, true)
		if s.Repeats = f.repeats; f.omits && f.repeats != nil {
			s.Format = foldedFormat
		}
	}
	if r.state.Files != nil {
		s.Format = filesFormat
	}
	for i, data := range values {
		var lost loss
		if lost.add(data); lost.content {
			s.Format = max(s.Format, escapedFormat)
		}
		if lost.kinds {
			s.Kinds[i] = ""
		}
	}
	for i, data := range values {
		if values[i] = nil; s.Format >= escapedFormat {
			data = escape(data)
		}
		if _, needed := s.Kinds[i]; needed {
			s.Kinds[i] = kindsOf(data)
		}
		s.Values = append(s.Values, encode(data))
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // the definition must stay equal to Program.Text
	_ = encoder.Encode(s)        // all parts are valid JSON
	return text.Bytes()
}

// Restore undoes Save. It trusts the text, so the caller must know that Save has made it. program is Compile, or a cache
// in front of it.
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
		data, err := decodeAll(text)
		if err != nil {
			return nil, fmt.Errorf("read stored run: %w", err)
		}
		if kinds := s.Kinds[i]; kinds != "" {
			data = withKinds(data, kinds)
		}
		if s.Format >= escapedFormat {
			data = unescape(data)
		}
		all[i] = data
	}
	if s.Repeats != nil {
		unfold(all, s.Repeats)
	}
	values := make([]*value, len(all))
	for i, data := range all {
		values[i] = &value{data: data}
	}
	s.eachReference(func(field **value) { *field = values[(*field).number] })
	r := &Run{program: p, state: s.state}
	if s.Repeats != nil {
		r.takeCensus(false)
		r.entered = r.ledger.counted.memory
		return r, nil
	}
	for _, v := range values {
		e := measure(v.data, MaxSaved)
		v.size, v.memory, r.entered = e.size(), e.memory, r.entered+e.memory
	}
	return r, nil
}
