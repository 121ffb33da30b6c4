package flow

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/percent"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// Run identifies everything that follows from one accepted event. Steps answer under new ids, a crash stores an event
// twice, and an edit renumbers the steps: none of that changes it.
type Run struct {
	// Source and ID are the run's name: those of the event that entered. People search by it.
	Source, ID string
	// Entry tells the run from all others, also from those of the same name. Links are made of it.
	Entry string
	// Scope is a hash of the event that entered, and of the flows that the event has left or is nested in since. Keys are
	// made of it: the same post gives the same keys, and each way to a step gives other keys.
	Scope string
	// Round counts how often the wait for a late answer has failed at the step that the event is at.
	Round int
	// LastWait is the key of the last join or link that the event has gone on from; "" for most. The key of the next wait is
	// made of it, so an event that an edit sends to a step for a second time is not taken for a copy. Key ignores it.
	LastWait string
	// Way is the event's in the flow that it is in. A narrower scope has none.
	Way Way
	// Redrives counts how often the event was redriven. Each redrive allows an unrepeatable call once more. Key ignores it.
	Redrives int
	// UnsignedLifecycle is set if the event that entered has the source of a lifecycle event, but not our signature.
	UnsignedLifecycle bool
	// SenderReplay is set if the event that entered had the attribute of a replay. A sender wrote that, so the run is no replay.
	SenderReplay bool
	// SenderAnswer is set if the event that entered had the attribute "answer", which only an approval may set.
	SenderAnswer bool
}

// NewRun returns the run that begins with e.
func NewRun(e *event.Event, entry string) Run {
	digest := Digest(e)
	return Run{Source: e.Source, ID: e.ID, Entry: entry, Scope: scope.Of(e.Source, e.ID, e.Type, string(digest[:]))}
}

// Digest returns the SHA-256 of the data of e, which is in memory or in the payload store.
func Digest(e *event.Event) [sha256.Size]byte {
	if stored, ok := e.Payload.(interface{ SHA256() [sha256.Size]byte }); ok {
		return stored.SHA256()
	}
	return sha256.Sum256(e.Data)
}

// RunOf returns the run of an event. Only an event that is not accepted yet has the zero value.
func RunOf(e *event.Event) Run { return ContextIn(e).Run }

// On returns e as an event of the run, with the rest of its Context as it is.
func (r Run) On(e *event.Event) *event.Event {
	c := ContextOf(e)
	c.Run = r
	return c.On(e)
}

// Within returns the run with a scope of its own for each list of texts.
func (r Run) Within(texts ...string) Run {
	r.Scope, r.Round, r.Way = scope.Within(r.Scope, texts...), 0, Way{}
	return r
}

// NextRound returns the run with other keys, and another link, for the step that the event is at.
func (r Run) NextRound() Run {
	r.Round++
	return r
}

// WaitKey returns the key of the run's next wait in a join or for a link, which text tells from the run's other waits.
func (r Run) WaitKey(text string) join.Key {
	if r.LastWait == "" {
		return join.KeyOf(r.Entry, text)
	}
	return join.KeyOf(r.Entry, text, r.LastWait)
}

// AfterWait returns the run of an event that goes on from a wait.
func (r Run) AfterWait(key join.Key) Run {
	r.LastWait = key.String()
	return r
}

// Key returns the Idempotency-Key of the call that the texts name, such as a Step.Identity.
func (r Run) Key(texts ...string) string {
	if r.Round > 0 {
		r = r.Within("round", strconv.Itoa(r.Round))
	}
	return scope.Key(r.Scope, texts...)
}

// After returns the run of the answer of s.
func (r Run) After(s *Step) Run {
	switch s.exit {
	case "":
		r.Round = 0
		return r
	case s.identity:
		return r.Within(s.IdentityFor(r.Way))
	}
	return r.Within(s.exit)
}

// runHeader is on each record that is stored for a run:
//
//	sidestep-run: <entry>;<scope>;<round>;<source>;<id>[;<last wait>[;<way>[;<flags>[;<redrives>]]]]
//
// It is not signed, so that it outlasts a lost key. It opens nothing: links are signed themselves. Older releases do not
// pass it on, so a run gets a new identity wherever one of them stores its event.
const runHeader = "sidestep-run"

func (r Run) encode() string {
	var buf [256]byte
	b := append(append(append(buf[:0], r.Entry...), ';'), r.Scope...)
	b = strconv.AppendInt(append(b, ';'), int64(r.Round), 10)
	b = appendEscaped(append(appendEscaped(append(b, ';'), r.Source), ';'), r.ID)
	flags := r.flags()
	if r.LastWait != "" || r.Way != (Way{}) || flags != "" || r.Redrives > 0 {
		b = append(append(b, ';'), r.LastWait...)
	}
	if r.Way != (Way{}) || flags != "" || r.Redrives > 0 {
		b = r.Way.appendTo(append(b, ';'))
	}
	if flags != "" || r.Redrives > 0 {
		b = append(append(b, ';'), flags...)
	}
	if r.Redrives > 0 {
		b = strconv.AppendInt(append(b, ';'), int64(r.Redrives), 10)
	}
	return string(b)
}

// flags returns a letter for each of the run's booleans that is set.
func (r Run) flags() (letters string) {
	if r.UnsignedLifecycle {
		letters += "L"
	}
	if r.SenderReplay {
		letters += "R"
	}
	if r.SenderAnswer {
		letters += "A"
	}
	return letters
}

// appendEscaped leaves the slashes and colons of a source as they are, so that reading it allocates nothing.
func appendEscaped(b []byte, text string) []byte {
	for i := range len(text) {
		if c := text[i]; c <= ' ' || c > '~' || c == '%' || c == ';' {
			b = hex.AppendEncode(append(b, '%'), []byte{c})
		} else {
			b = append(b, c)
		}
	}
	return b
}

// size returns how many bytes the runHeader takes, at most.
func (r Run) size() int {
	const nameAndCounts, escaped = 42, 3
	return nameAndCounts + len(r.Entry) + len(r.Scope) + len(r.LastWait) + len(r.Way.Began) + len(r.Way.Follows) + len(r.Way.Branch) + escaped*(len(r.Source)+len(r.ID))
}

// parseRun ignores further fields, which a later release may add.
func parseRun(text string) (r Run, ok bool) {
	var fields [9]string
	for i := range fields {
		fields[i], text, _ = strings.Cut(text, ";")
	}
	round, err := strconv.Atoi(fields[2])
	if err != nil || len(fields[1]) != scope.Length {
		return Run{}, false
	}
	redrives := 0
	if fields[8] != "" { // the error for an empty text would cost each record an allocation
		redrives, _ = strconv.Atoi(fields[8])
	}
	return Run{
		Source: percent.Decode(fields[3]), ID: percent.Decode(fields[4]), Entry: fields[0], Scope: fields[1], Round: round, LastWait: fields[5],
		Way: parseWay(fields[6]), Redrives: redrives, UnsignedLifecycle: strings.Contains(fields[7], "L"), SenderReplay: strings.Contains(fields[7], "R"),
		SenderAnswer: strings.Contains(fields[7], "A"),
	}, true
}

// StoredRun returns the run that a record names. It returns false if an older release or another program has stored the
// record.
func StoredRun(r *backend.Record) (Run, bool) {
	header := HeaderValue(r, runHeader)
	if header == "" {
		return Run{}, false
	}
	return parseRun(header)
}

// DropRun removes the run from a record, whose event then begins another one.
func DropRun(r *backend.Record) {
	r.Header = slices.DeleteFunc(r.Header, func(h backend.Header) bool { return h.Name == runHeader })
}

// RecordedRun returns the name and entry of the run of a record, without decoding its event if that can be helped. A
// record that names no run begins one.
func RecordedRun(rec *backend.Delivery) Run {
	r, ok := StoredRun(&rec.Record)
	if !ok {
		if e, err := event.FromRecord(&rec.Record); err == nil {
			r.Source, r.ID = e.Source, e.ID
		}
	}
	if r.Entry == "" {
		r.Entry = EntryAt(rec)
	}
	return r
}

// EntryAt returns the entry of a run that begins at a record, as it has none yet.
func EntryAt(rec *backend.Delivery) string {
	return scope.Of(string(rec.Incarnation), strconv.Itoa(int(rec.Partition)), strconv.FormatUint(rec.Offset, 10))
}
