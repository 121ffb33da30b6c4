package workflow

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"time"
)

// A run does no I/O and has no clock of its own, so its inputs fully determine its behavior. The tape records those inputs.
// Replaying the tape from the same starting state brings the run to the same point.

// These opcodes begin the entries of a recording. They are stored, so never renumber them. Varints and length-prefixed strings follow.
const (
	opAdvance = iota + 1
	opDeliver
	opPromise
	opAttempts
	opNote
	opDeliverFile
)

// tape records a run's inputs since the last TakeTape.
type tape struct {
	on   bool
	data []byte

	// These fields let a replay see the same times as the original run. ticks counts the clock reads (Run.tick) in the current Advance.
	// readings has an entry for each read that moved the run's time forward.
	ticks     int
	readings  []clockReading
	replaying bool
	// unseen is used during a replay. It holds the callbacks and events that the run has received but that are not in the recording.
	unseen []*bufferedMail
}

type clockReading struct {
	tick int
	now  moment
}

// timers holds a task's deadline, the time left on its paused timeout, and its callback's deadline. The caller can change these between two
// calls of Advance, so they must be recorded for replay.
type timers struct{ deadline, left, promise moment }

func (f *frame) timers() timers {
	t := timers{deadline: f.Deadline, left: f.Left}
	if f.Promise != nil {
		t.promise = f.Promise.Until
	}
	return t
}

// Record turns recording on or off, and clears the tape.
func (r *Run) Record(on bool) { r.tape = tape{on: on} }

// TakeTape returns the inputs recorded since the last call.
func (r *Run) TakeTape() []byte {
	data := r.tape.data
	r.tape.data = nil
	return data
}

// Note adds the caller's own data to the recording of the run's inputs. A replay passes the data to Replayer.Noted.
func (r *Run) Note(kind byte, text []byte) {
	if r.tape.on {
		r.tape.numbers(opNote, int64(kind))
		putText(&r.tape, text)
	}
}

// Now returns the time that the run's tasks see. During a replay it is the recorded time.
func (r *Run) Now() time.Time { return r.now }

// Bookmark returns the string last passed to SetBookmark. It is "" if the run was saved by a release that had no bookmarks.
func (r *Run) Bookmark() string { return r.state.Bookmark }

// SetBookmark saves an opaque string with the run. A caller that records the run's inputs uses it to remember its position in that
// recording.
func (r *Run) SetBookmark(text string) { r.state.Bookmark = text }

func (t *tape) numbers(all ...int64) {
	for _, n := range all {
		t.data = binary.AppendVarint(t.data, n)
	}
}

func putText[T string | []byte](t *tape, all ...T) {
	for _, text := range all {
		t.numbers(int64(len(text)))
		t.data = append(t.data, text...)
	}
}

// flag writes a boolean and returns it, so that the caller can write optional data after it.
func (t *tape) flag(is bool) bool {
	if is {
		t.numbers(1)
	} else {
		t.numbers(0)
	}
	return is
}

func (t *tape) fields(all map[string]string) {
	if t.flag(all != nil) {
		t.numbers(int64(len(all)))
		for name, value := range all {
			putText(t, name, value)
		}
	}
}

// json appends v to the recording as JSON. We use it for rarely recorded types that already have a JSON form for saved runs.
func (t *tape) json(v any) {
	text, _ := json.Marshal(v) // strings, numbers and times always marshal
	putText(t, text)
}

// tick brings the run's time up to date during an Advance. A timeout that starts after a long computation would be cut short if it counted
// from the old time.
func (r *Run) tick() {
	t := &r.tape
	switch t.ticks++; {
	case !t.replaying && r.meter.Read.Sub(r.now) >= time.Millisecond:
		r.now = r.meter.Read.Truncate(time.Millisecond)
		t.readings = append(t.readings, clockReading{t.ticks, momentOf(r.now)})
	case t.replaying && len(t.readings) > 0 && t.readings[0].tick == t.ticks:
		r.now, t.readings = t.readings[0].now.time(), t.readings[1:]
	}
}

// tapeAdvance records the inputs of an Advance: the time, the timers that have changed, and new late answers and events.
func (r *Run) tapeAdvance() {
	t := &r.tape
	t.numbers(opAdvance, r.now.UnixMilli())
	t.flag(r.Draining)
	var number int64
	r.state.Root.walk(func(f *frame) {
		if number++; f.timers() != f.taped {
			t.numbers(number, int64(f.Deadline), int64(f.Left), int64(f.timers().promise))
		}
	})
	t.numbers(0)
	r.sortMail()
	for _, l := range r.state.Mail {
		if l.Opened == 0 {
			t.flag(true)
			t.json(l)
		}
	}
	t.flag(false)
}

// tapeReadings records the times that the run read from the clock during an Advance, for replay. This completes the entry begun by
// tapeAdvance.
func (r *Run) tapeReadings() {
	for _, read := range r.tape.readings {
		r.tape.numbers(int64(read.tick), int64(read.now))
	}
	r.tape.numbers(0)
	r.state.Root.walk(func(f *frame) { f.taped = f.timers() })
}

// tapeEffect begins an entry about the call e in the run's replay recording (the tape). It does nothing and returns false if recording is
// off or e is no longer pending.
func (r *Run) tapeEffect(op int64, e *Effect) bool {
	if all := r.step.Effects; !r.tape.on || e.number >= len(all) || all[e.number] != e {
		return false
	}
	r.tape.numbers(op, int64(e.number), checksumOf(e))
	return true
}

// checksumOf hashes a call's key, so that a replay can check that it makes the same call as the recorded run.
func checksumOf(e *Effect) int64 { return int64(crc32.ChecksumIEEE([]byte(e.Key))) }

// tapeOutcome records a call's outcome for replay. It omits unneeded headers, because they are large and may hold session cookies.
func (r *Run) tapeOutcome(e *Effect, o *Outcome) {
	t := &r.tape
	t.numbers(int64(o.Status), int64(o.RetryAfter))
	if fault := (*Error)(nil); t.flag(errors.As(o.failure(), &fault) || o.Status >= 400 && errors.As(o.refusal(399), &fault)) {
		t.json(fault)
		return
	}
	whole, header := takesResponse(e.task), o.Header
	if !whole && o.Status < 300 && header["content-encoding"] == "" {
		header = nil
	}
	t.fields(header)
	t.fields(o.Attributes)
	putText(t, o.ContentType)
	if t.flag(whole && o.Request != nil) {
		putText(t, o.Request.Method, o.Request.URL.String())
		t.fields(sentHeader(o.Request))
	}
	putText(t, o.Data)
}

func takesResponse(task effectTask) bool {
	switch t := task.(type) {
	case httpCall:
		return t.answers.form == "response"
	case openAPICall:
		return t.answers.form == "response"
	}
	return false
}
