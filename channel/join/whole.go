package join

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

const (
	// Type is the CloudEvents type of joined events.
	Type = "dev.sidestep.joined"
	// CompleteAttribute of a joined event is "false" if a part is missing, else "true".
	CompleteAttribute = "joincomplete"
)

// Piece is one input of a join, such as a branch's answer, together with its event. It may also stand for an input that is missing.
type Piece struct {
	Part
	// Event is the part's event, or nil if the part is missing. The joined event includes it only if the Outcome is Arrived.
	Event *event.Event
	// Branches lists the Parallel's branches as they were when this part was produced, in the format of flow.Steps. It is "" if unknown.
	Branches string
	// Data reads Event's data if that is in the payload store. Set it before calling Whole.Data.
	Data io.Reader
	// Structured optionally supplies the whole event, already encoded in CloudEvents structured mode. StructuredSize is its
	// length in bytes. If it is set, Event has only the attributes.
	Structured     io.Reader
	StructuredSize int64
}

// Whole is the result of a join: its inputs, ordered by branch or event type, with a placeholder for each one that is missing.
type Whole struct {
	Pieces []Piece
	// First is the part that came first.
	First Piece
}

// Assemble combines one or more parts, given in arrival order, into a Whole. The names of the join's branches or event types are used to
// label the missing parts. If an edit has changed their number since the parts arrived, indexes are used instead.
func Assemble(parts []Piece, names []string) *Whole {
	w := &Whole{First: parts[0]}
	slots := w.First.ID.Slots()
	if w.IsLateAnswer() {
		names = lateNames
	} else if w.First.Role != "" {
		names = RoleNames()
	}
	for slot := range slots {
		before := len(w.Pieces)
		for i := range parts {
			if parts[i].ID.Slot() == slot {
				w.Pieces = append(w.Pieces, parts[i])
			}
		}
		switch of := w.Pieces[before:]; {
		case len(of) == 0 && len(names) == slots:
			w.Pieces = append(w.Pieces, Piece{Part: Part{Outcome: Missing, Name: names[slot]}})
		case len(of) == 0:
			w.Pieces = append(w.Pieces, Piece{Part: Part{Outcome: Missing, Name: strconv.Itoa(slot)}})
		case w.First.ID.once(): // if the branch ran twice or was redriven, prefer the successful answer
			best := max(0, slices.IndexFunc(of, func(p Piece) bool { return p.Outcome == Arrived }))
			w.Pieces = append(w.Pieces[:before], of[best])
		}
	}
	return w
}

// Late reports whether w consists only of stragglers: parts whose join may already have ended without them.
func (w *Whole) Late() bool {
	return !slices.ContainsFunc(w.Pieces, func(p Piece) bool { return p.Outcome != Missing && !p.Late })
}

// Names returns the names of the pieces whose outcome is o.
func (w *Whole) Names(o Outcome) (names []string) {
	for i := range w.Pieces {
		if w.Pieces[i].Outcome == o {
			names = append(names, w.Pieces[i].Name)
		}
	}
	return names
}

// Event returns the joined event without its data. Joining the same parts always gives the same event id. The second argument names the
// attribute on which the events were joined, such as "orderid". The joined event gets that attribute too.
func (w *Whole) Event(source, by string, now time.Time) *event.Event {
	ids := []string{w.First.Key.String()}
	for i := range w.Pieces {
		ids = append(ids, strconv.FormatUint(uint64(w.Pieces[i].ID), 16))
	}
	slices.Sort(ids)
	e := &event.Event{
		SpecVersion: "1.0", ID: KeyOf(ids...).String(), Source: source, Type: Type, DataContentType: "application/json",
		Transport: w.First.Event.Transport,
		Attributes: []event.Attribute{
			{Name: "time", Value: now.UTC().Format(time.RFC3339Nano)},
			{Name: "subject", Value: cmp.Or(w.First.Subject, "-")},
			{Name: CompleteAttribute, Value: strconv.FormatBool(len(w.Names(Missing)) == 0)},
		},
	}
	if key := w.First.Event.Get(by); key != "" {
		e = e.With(event.Attribute{Name: by, Value: key})
	}
	return e
}

// Data returns the data of the joined event, and its length:
//
//	{"parts":[{"name":"price","outcome":"arrived","event":{...}},{"name":"stock","outcome":"failed","reason":"..."}]}
func (w *Whole) Data() (data io.Reader, length int64) {
	var all []io.Reader
	b := []byte(`{"parts":[`)
	for i := range w.Pieces {
		p := &w.Pieces[i]
		if i > 0 {
			b = append(b, ',')
		}
		b = member(member(append(b, '{'), `"name":`, p.Name), `,"outcome":`, string(p.Outcome))
		if p.Reason != "" {
			b = member(b, `,"reason":`, p.Reason)
		}
		if p.Outcome == Arrived {
			if encoding := p.Event.ContentEncoding(); encoding != "" {
				b = member(b, `,"contentEncoding":`, encoding)
			}
			b = append(b, `,"event":`...)
			if doc, size := p.stream(); doc == nil {
				b = event.AppendStructured(b, p.Event)
			} else {
				all, length, b = append(all, bytes.NewReader(b), doc), length+int64(len(b))+size, nil
			}
		}
		b = append(b, '}')
	}
	b = append(b, "]}"...)
	return io.MultiReader(append(all, bytes.NewReader(b))...), length + int64(len(b))
}

// stream returns a reader for p's event in CloudEvents structured mode. It returns nil if p.Event has its data in memory.
func (p *Piece) stream() (doc io.Reader, size int64) {
	if p.Structured != nil || p.Event.Payload == nil {
		return p.Structured, p.StructuredSize
	}
	_, size = event.StructuredStream(p.Event, p.Data)
	return &payloadStream{piece: p}, size
}

// payloadStream is a lazy event.StructuredStream. It allocates its buffers on the first Read, as a join may have hundreds of parts.
type payloadStream struct {
	piece *Piece
	doc   io.Reader
}

func (s *payloadStream) Read(b []byte) (int, error) {
	if s.doc == nil {
		s.doc, _ = event.StructuredStream(s.piece.Event, s.piece.Data)
	}
	return s.doc.Read(b)
}

func member(b []byte, name, value string) []byte {
	text, _ := json.Marshal(value) // marshaling a string cannot fail
	return append(append(b, name...), text...)
}

// LateSuffix ends the text of an IncompleteError for a late answer. Stored dead letters are recognized by it, so it must not change.
const LateSuffix = " came after its join had ended"

// IncompleteError explains why an incomplete join was dead-lettered.
type IncompleteError struct {
	Reason Reason
	Whole  *Whole
}

func (e *IncompleteError) Error() string {
	switch e.Reason {
	case Late:
		return "the answer of " + strings.Join(e.Whole.Names(Arrived), ", ") + LateSuffix
	case Edited:
		return "the Trigger was edited, and no longer joins " + strings.Join(e.Whole.Names(Arrived), ", ")
	case Full:
		return "the join has no room: a key takes " + strconv.Itoa(MaxPartsPerKey) + " parts, and dispatch.byteBudget limits the parts of a namespace"
	}
	p := &e.Whole.First
	return "the join waited " + p.Deadline.Sub(p.Since).String() + " in vain for " + strings.Join(e.Whole.Names(Missing), ", ")
}

// ErrNotJoinable is the reason for dead-lettering an event that lacks the join key.
var ErrNotJoinable = errors.New("the event cannot be joined")
