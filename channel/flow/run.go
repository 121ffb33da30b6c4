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

// Run identifies everything that follows from one accepted event. It stays the same when steps answer with new ids, a crash
// stores an event twice, or an edit renumbers the steps.
type Run struct {
	// Source and ID come from the event that started the run. They are the name by which users search for it.
	Source, ID string
	// Entry is the run's internal ID. It is unique even among runs with the same Source and ID. Callback URLs are derived from it.
	Entry string
	// Scope is the basis of the run's idempotency keys. It hashes the original event, so reposting that event gives the same keys. It also
	// hashes the flows passed through, so reaching a step by another path gives a different key.
	Scope string
	// Round counts how often the event has waited in vain for a callback from its current step.
	Round int
	// LastWait identifies the event's most recent wait for a join or a callback. After a flow edit, the event may wait at the same step
	// again. WaitKey includes LastWait, so that the two waits get different keys. Idempotency keys do not depend on it.
	LastWait string
	// Way records which version of its current flow the event follows. Run.Within resets it.
	Way Way
	// Redrives counts how often an operator resent the event from the dead letters. Each resend allows an at-most-once call to run again.
	// The idempotency keys stay the same.
	Redrives int
	// UnsignedLifecycle is set if the original event claimed to be one of Sidestep's lifecycle events, but lacked our signature.
	UnsignedLifecycle bool
	// SenderReplay marks a run that only looks like a replay, because the event's sender set the replay attribute itself.
	SenderReplay bool
	// SenderAnswer is set if the original event already had the "answer" attribute. That attribute carries the decision of an approval
	// step, so a value from the sender must not be trusted.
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

// RunOf returns an event's run. The result is zero only for an event that has not been accepted yet.
func RunOf(e *event.Event) Run { return ContextIn(e).Run }

// On returns e with its Run set to r, leaving the rest of its Context unchanged.
func (r Run) On(e *event.Event) *event.Event {
	c := ContextOf(e)
	c.Run = r
	return c.On(e)
}

// Within returns r with the given strings hashed into its Scope, so that later calls get new idempotency keys. It resets Round and Way.
func (r Run) Within(texts ...string) Run {
	r.Scope, r.Round, r.Way = scope.Within(r.Scope, texts...), 0, Way{}
	return r
}

// NextRound returns r with Round incremented, which gives the current step new idempotency keys and a new callback link.
func (r Run) NextRound() Run {
	r.Round++
	return r
}

// WaitKey returns the key under which the run will wait for a join or a callback. A run may wait at several steps, so the argument must say
// which wait is meant.
func (r Run) WaitKey(text string) join.Key {
	if r.LastWait == "" {
		return join.KeyOf(r.Entry, text)
	}
	return join.KeyOf(r.Entry, text, r.LastWait)
}

// AfterWait returns r updated after a wait for a join or a callback has ended, so that WaitKey gives the next wait a new key.
func (r Run) AfterWait(key join.Key) Run {
	r.LastWait = key.String()
	return r
}

// Key returns the Idempotency-Key of a call. The arguments identify the call; for a step, pass its Step.Identity.
func (r Run) Key(texts ...string) string {
	if r.Round > 0 {
		r = r.Within("round", strconv.Itoa(r.Round))
	}
	return scope.Key(r.Scope, texts...)
}

// After returns the Run for the answer of step s. If the answer leaves the flow, the Run gets new idempotency keys.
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
// runHeader is not signed, so that it survives the loss of the signing key. That is safe, because the callback URLs derived from it have
// their own signature. An older release drops the header when it stores an event, and the event then counts as a new run.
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

// appendEscaped percent-encodes text. Slashes and colons are left alone, so that decoding a typical source does not allocate.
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

// parseRun parses a runHeader value. It ignores extra fields, which a later release may add.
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
	if fields[8] != "" { // skip the usual empty field, for which Atoi would allocate an error
		redrives, _ = strconv.Atoi(fields[8])
	}
	return Run{
		Source: percent.Decode(fields[3]), ID: percent.Decode(fields[4]), Entry: fields[0], Scope: fields[1], Round: round, LastWait: fields[5],
		Way: parseWay(fields[6]), Redrives: redrives, UnsignedLifecycle: strings.Contains(fields[7], "L"), SenderReplay: strings.Contains(fields[7], "R"),
		SenderAnswer: strings.Contains(fields[7], "A"),
	}, true
}

// StoredRun returns the run in a record's header. It returns false if an older release or another program wrote the record.
func StoredRun(r *backend.Record) (Run, bool) {
	header := HeaderValue(r, runHeader)
	if header == "" {
		return Run{}, false
	}
	return parseRun(header)
}

// DropRun removes the run header from a record, so that its event starts a new run.
func DropRun(r *backend.Record) {
	r.Header = slices.DeleteFunc(r.Header, func(h backend.Header) bool { return h.Name == runHeader })
}

// RecordedRun returns a record's run with at least Source, ID and Entry set. It decodes the event only if the record has no run
// header, in which case the record starts a new run.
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

// EntryAt derives a run ID (Run.Entry) from a record's partition and offset. It is for records that were stored without one.
func EntryAt(rec *backend.Delivery) string {
	return scope.Of(string(rec.Incarnation), strconv.Itoa(int(rec.Partition)), strconv.FormatUint(rec.Offset, 10))
}
