package join

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A part is stored as its event's record with one extra header. A marker is a record with just one header:
//
//	sidestep-join-part: 1;<key>;<id>;<since, unix ms>;<deadline, unix ms>;<late>;<outcome>;<subject>;<name>;<reason>[;<role>;<keys>;<ns>]
//	sidestep-join-mark: 1;<key>;<id>;<id>...
//
// Keys and ids are hexadecimal; subject, name and reason are base64url. Neither header is signed, because anyone who can write to
// a journal could just as well write to the log that receives the joined events.
const (
	partHeader   = "sidestep-join-part"
	markerHeader = "sidestep-join-mark"
	partFields   = 10
	// workflowPartFields is the number of fields in the header of a workflow's part. The three extra fields are Role, Keys, and the
	// nanoseconds of Since.
	workflowPartFields = partFields + 3

	// maxText limits a part's Subject, Name and Reason, in bytes.
	maxText = 256
)

// Key is the hash shared by the parts that are to be joined together.
type Key [12]byte

// KeyOf hashes texts into a Key.
func KeyOf(texts ...string) Key {
	var buf [256]byte
	b := buf[:0]
	for _, t := range texts {
		b = append(binary.AppendUvarint(b, uint64(len(t))), t...)
	}
	sum := sha256.Sum256(b)
	return Key(sum[:len(Key{})])
}

func (k Key) String() string { return hex.EncodeToString(k[:]) }

// ParseKey undoes Key.String.
func ParseKey(text string) (k Key, ok bool) {
	if len(text) != 2*len(k) {
		return k, false
	}
	_, err := hex.Decode(k[:], []byte(text))
	return k, err == nil
}

// ID identifies a part within its key. Duplicates of a part have the same ID.
//
// Bits 0-7 hold the index of the part's branch or event type (its slot). Bits 8-14 hold the number of slots in the join. Bit 15 is set if
// the key is used for only one join. The remaining bits are a hash.
type ID uint64

// closed is a special ID that no real part has. Marking it as consumed records that the key's join is over for good.
const closed ID = 0

const onceBit ID = 1 << 15

// BranchID returns the ID of a branch's outcome. branches is the number of branches.
func BranchID(branch, branches int, o Outcome) ID {
	return newID(branch, branches, string(o)) | onceBit
}

// EventID returns the ID of an event in a Trigger's join. For the second of three joined event types, pass slot=1 and slots=3.
func EventID(slot, slots int, source, id string) ID { return newID(slot, slots, source, id) }

func newID(slot, slots int, texts ...string) ID {
	sum := KeyOf(texts...)
	return ID(binary.BigEndian.Uint64(sum[:])<<16) | ID(slots&0x7f)<<8 | ID(slot&0xff)
}

// Slot returns the part's index among the branches or event types that its join waits for.
func (id ID) Slot() int { return int(id & 0xff) }

// Slots returns how many branches or event types the part's join waits for.
func (id ID) Slots() int { return int(id >> 8 & 0x7f) }

// once reports whether the part's key is single-use, so that no new join starts under it after the first has ended. That is the case for a
// Parallel.
func (id ID) once() bool { return id&onceBit != 0 }

func (id ID) valid() bool { return id.Slot() < id.Slots() && id.Slots() <= MaxSlots }

// Outcome is the result of a Parallel's branch, or of a Trigger's wait for one event type.
type Outcome string

// The values of Outcome. Most are stored with the part. Missing and Lost are usually discovered only when the parts are joined.
const (
	Arrived  Outcome = "arrived"  // an event arrived
	Unwanted Outcome = "unwanted" // the branch's filter rejected the event
	Empty    Outcome = "empty"    // the branch answered without an event
	Failed   Outcome = "failed"   // the branch failed permanently
	Missing  Outcome = "missing"  // nothing arrived
	Lost     Outcome = "lost"     // the event's data is gone from the payload store
)

// Part describes one input of a join.
type Part struct {
	Key Key
	ID  ID
	// Since is when the wait began, and Deadline is when it times out.
	Since, Deadline time.Time
	// Late means that the join may already have ended without this part, for example by timing out. If a key has only late parts, they are
	// delivered only when none is missing, even if the join allows partial results.
	Late    bool
	Outcome Outcome
	// Subject is the human-readable key: the value of a Trigger's join attribute, or the id of the event that entered a Parallel.
	Subject string
	// Name is the name of the branch's step, or the event type. Reason is why the branch failed.
	Name, Reason string
	// Role is set if the part belongs to a workflow.
	Role Role
	// Keys links workflow runs to what they wait for. A waiting run lists the keys of the events that it listens for. An answer or event
	// made by PartFor names the wait that it ends. A step's callback, made by AnswerPart, holds the key under which its run waits.
	Keys Keys
	// Lines is the encoded list of the rate and concurrency limiter queues in which the part waits. WaitIn sets it.
	Lines string
}

// Header encodes p as the header to add to its event's record.
func (p *Part) Header() backend.Header {
	text := strings.Join([]string{
		"1", p.Key.String(), strconv.FormatUint(uint64(p.ID), 16),
		strconv.FormatInt(p.Since.UnixMilli(), 10), strconv.FormatInt(p.Deadline.UnixMilli(), 10),
		strconv.FormatBool(p.Late), string(p.Outcome), encodeText(p.Subject), encodeText(p.Name), encodeText(p.Reason),
	}, ";")
	if p.Role != "" || p.Keys != "" {
		// Keep nanoseconds, because Since orders a run's signals and two may be sent within one millisecond.
		nanoseconds := p.Since.Sub(time.UnixMilli(p.Since.UnixMilli())).Nanoseconds()
		text += ";" + string(p.Role) + ";" + string(p.Keys) + ";" + strconv.FormatInt(nanoseconds, 10)
	}
	return backend.Header{Name: partHeader, Value: text}
}

// PartOf decodes the part header of r. It returns false if r is not a part.
func PartOf(r *backend.Record) (p Part, ok bool) {
	f := fields(r, partHeader)
	if len(f) != partFields && len(f) != workflowPartFields {
		return p, false
	}
	id, badID := strconv.ParseUint(f[2], 16, 64)
	since, badSince := strconv.ParseInt(f[3], 10, 64)
	deadline, badDeadline := strconv.ParseInt(f[4], 10, 64)
	p = Part{
		ID: ID(id), Since: time.UnixMilli(since), Deadline: time.UnixMilli(deadline), Late: f[5] == "true",
		Outcome: Outcome(f[6]), Subject: decodeText(f[7]), Name: decodeText(f[8]), Reason: decodeText(f[9]),
	}
	if len(f) == workflowPartFields {
		nanoseconds, err := strconv.ParseInt(f[12], 10, 32)
		if err != nil {
			return p, false
		}
		p.Role, p.Keys, p.Since = Role(f[10]), Keys(f[11]), p.Since.Add(time.Duration(nanoseconds))
		p.Lines = linesOf(r)
	}
	p.Key, ok = ParseKey(f[1])
	return p, ok && badID == nil && badSince == nil && badDeadline == nil && p.ID.valid()
}

// markerOf returns a marker record that lists the given parts as consumed.
func markerOf(k Key, ids []ID) *backend.Record {
	b := []byte("1;" + k.String())
	for _, id := range ids {
		b = strconv.AppendUint(append(b, ';'), uint64(id), 16)
	}
	return &backend.Record{Header: []backend.Header{{Name: markerHeader, Value: string(b)}}}
}

func parseMarker(r *backend.Record) (k Key, ids []ID, ok bool) {
	f := fields(r, markerHeader)
	if len(f) < 3 {
		return k, nil, false
	}
	for _, text := range f[2:] {
		id, err := strconv.ParseUint(text, 16, 64)
		if err != nil {
			return k, nil, false
		}
		ids = append(ids, ID(id))
	}
	k, ok = ParseKey(f[1])
	return k, ids, ok
}

// fields returns the fields of a header of version 1, or nil.
func fields(r *backend.Record, name string) []string {
	for _, h := range r.Header {
		if h.Name == name && strings.HasPrefix(h.Value, "1;") {
			return strings.Split(h.Value, ";")
		}
	}
	return nil
}

// Short truncates text to the length that a part stores.
func Short(text string) string {
	if len(text) <= maxText {
		return text
	}
	return strings.ToValidUTF8(text[:maxText], "")
}

func encodeText(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(Short(text))) }

func decodeText(text string) string {
	b, _ := base64.RawURLEncoding.DecodeString(text) // keep the part even if this field is corrupt
	return string(b)
}
