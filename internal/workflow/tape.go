package workflow

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"time"
)

// A run has no I/O and no clock, so its way follows from what it is told. Its tape has all of that. Replay tells it the same
// again, from the same start, and it arrives where it was.

// The operations on a tape. They are a stored format: each is this byte, and then varints and texts with their lengths.
const (
	opAdvance = iota + 1
	opDeliver
	opPromise
	opAttempts
	opNote
	opDeliverFile
)

// tape is what a run has been told since TakeTape.
type tape struct {
	on   bool
	data []byte

	// A long Advance reads the clock again. ticks counts the places where the run could notice that, and readings has where it did.
	ticks     int
	readings  []clockReading
	replaying bool
	// unseen is the mail that the run has, and that it had not got when the tape was made.
	unseen []*keptMail
}

type clockReading struct {
	tick int
	now  moment
}

// timers are the times in a frame that may change between two calls of Advance.
type timers struct{ deadline, left, promise moment }

func (f *frame) timers() timers {
	t := timers{deadline: f.Deadline, left: f.Left}
	if f.Promise != nil {
		t.promise = f.Promise.Until
	}
	return t
}

// Record turns the tape on or off.
func (r *Run) Record(on bool) { r.tape = tape{on: on} }

// TakeTape returns what the run has been told since the last call.
func (r *Run) TakeTape() []byte {
	data := r.tape.data
	r.tape.data = nil
	return data
}

// Note puts something of the caller's own on the tape. Replay hands it back.
func (r *Run) Note(kind byte, text []byte) {
	if r.tape.on {
		r.tape.numbers(opNote, int64(kind))
		putText(&r.tape, text)
	}
}

// Now returns the time that the run's tasks see. In a replay it is the tape's.
func (r *Run) Now() time.Time { return r.now }

// Bookmark returns what SetBookmark was given before the run was saved; "" if a release without tapes has saved it.
func (r *Run) Bookmark() string { return r.state.Bookmark }

// SetBookmark has Save keep a text that says where the run's tape goes on.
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

// flag returns is, so that the caller can write what depends on it.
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

// json is for what is rare, and is stored as JSON in a saved run, too.
func (t *tape) json(v any) {
	text, _ := json.Marshal(v) // of texts, numbers and times
	putText(t, text)
}

// tick lets the run see the clock's latest reading: a timeout that begins after long computing must not have lost that time.
func (r *Run) tick() {
	t := &r.tape
	switch t.ticks++; {
	case !t.replaying && r.meter.read.Sub(r.now) >= time.Millisecond:
		r.now = r.meter.read.Truncate(time.Millisecond)
		t.readings = append(t.readings, clockReading{t.ticks, momentOf(r.now)})
	case t.replaying && len(t.readings) > 0 && t.readings[0].tick == t.ticks:
		r.now, t.readings = t.readings[0].now.time(), t.readings[1:]
	}
}

// tapeAdvance writes what has changed since the last Advance.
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

// tapeReadings ends what tapeAdvance has begun.
func (r *Run) tapeReadings() {
	for _, read := range r.tape.readings {
		r.tape.numbers(int64(read.tick), int64(read.now))
	}
	r.tape.numbers(0)
	r.state.Root.walk(func(f *frame) { f.taped = f.timers() })
}

// tapeEffect begins an operation on an effect, and reports whether that is to go on. An effect that is no longer wanted changes nothing.
func (r *Run) tapeEffect(op int64, e *Effect) bool {
	if all := r.step.Effects; !r.tape.on || e.number >= len(all) || all[e.number] != e {
		return false
	}
	r.tape.numbers(op, int64(e.number), checksumOf(e))
	return true
}

// checksumOf lets Replay notice that a run has taken another way.
func checksumOf(e *Effect) int64 { return int64(crc32.ChecksumIEEE([]byte(e.Key))) }

// tapeOutcome leaves out the header fields that the task does not read: they are many bytes, and may have a session.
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
