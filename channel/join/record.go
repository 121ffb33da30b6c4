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

// A part is the record of its event with one more header, and a mark is a record of one header:
//
//	sidestep-join-part: 1;<key>;<id>;<since, unix ms>;<deadline, unix ms>;<late>;<outcome>;<subject>;<name>;<reason>[;<role>;<keys>;<ns>]
//	sidestep-join-mark: 1;<key>;<id>;<id>...
//
// Keys and ids are hexadecimal, the three texts base64url. Neither header is signed: a client that
// can write to a journal can as well write to the log that joined events go to.
const (
	partHeader = "sidestep-join-part"
	markHeader = "sidestep-join-mark"
	partFields = 10
	// workflowPartFields: a part with a Role or Keys has these two, and the nanoseconds that Since lacks.
	workflowPartFields = partFields + 3

	// maxText limits each text of a part, in bytes.
	maxText = 256
)

// Key is the hash that the parts of one whole have in common.
type Key [12]byte

// KeyOf returns the key that these texts stand for.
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

// ID tells a part from the others of its key: a part that comes twice has the same. From the lowest bit on it has
// the part's slot (8 bits), the number of slots (7), whether the key is used once (1), and a hash.
type ID uint64

// closed is in a mark beside the ids of parts if its key is used once. No part has it.
const closed ID = 0

const onceBit ID = 1 << 15

// BranchID returns the ID of a branch's outcome. branches is the number of branches.
func BranchID(branch, branches int, o Outcome) ID {
	return newID(branch, branches, string(o)) | onceBit
}

// EventID returns the ID of an event whose type has the given slot. slots is the number of types.
func EventID(slot, slots int, source, id string) ID { return newID(slot, slots, source, id) }

func newID(slot, slots int, texts ...string) ID {
	sum := KeyOf(texts...)
	return ID(binary.BigEndian.Uint64(sum[:])<<16) | ID(slots&0x7f)<<8 | ID(slot&0xff)
}

// Slot returns the number of the part's branch or type.
func (id ID) Slot() int { return int(id & 0xff) }

// Slots returns how many branches or types the whole has.
func (id ID) Slots() int { return int(id >> 8 & 0x7f) }

// once reports whether the part's key has a single whole, like the key of an event that entered a Parallel.
func (id ID) once() bool { return id&onceBit != 0 }

func (id ID) valid() bool { return id.Slot() < id.Slots() && id.Slots() <= MaxSlots }

// Outcome is the result of a branch, or of the wait for a type.
type Outcome string

// The outcomes. Parts are stored with the first four.
const (
	Arrived  Outcome = "arrived"  // with an event
	Unwanted Outcome = "unwanted" // the branch's filter said no
	Empty    Outcome = "empty"    // the branch answered without an event
	Failed   Outcome = "failed"   // for good
	Missing  Outcome = "missing"  // nothing has come
	Lost     Outcome = "lost"     // the event's data is gone from the payload store
)

// Part describes one part of a whole.
type Part struct {
	Key Key
	ID  ID
	// Since is when the wait began, and Deadline when the part waits no longer.
	Since, Deadline time.Time
	// Late: its whole may have gone on without it. A whole of such parts alone goes on only if it is complete.
	Late    bool
	Outcome Outcome
	// Subject is the key as people know it: the value of a Trigger's attribute, or the id of the event that
	// entered a Parallel.
	Subject string
	// Name is the name of the branch's step, or the type. Reason is why the branch failed.
	Name, Reason string
	// Role and Keys are for workflows. Keys are the keys that a run listens to, or name the wait that mail or an event is for, or
	// the mailbox that an AnswerPart is for.
	Role Role
	Keys Keys
	// Lines say for which limits the part waits: see WaitIn.
	Lines string
}

// Header returns the header that makes the record of an event this part.
func (p *Part) Header() backend.Header {
	text := strings.Join([]string{
		"1", p.Key.String(), strconv.FormatUint(uint64(p.ID), 16),
		strconv.FormatInt(p.Since.UnixMilli(), 10), strconv.FormatInt(p.Deadline.UnixMilli(), 10),
		strconv.FormatBool(p.Late), string(p.Outcome), encodeText(p.Subject), encodeText(p.Name), encodeText(p.Reason),
	}, ";")
	if p.Role != "" || p.Keys != "" {
		// Since decides the order of a run's mail, and two pieces may be sent within one millisecond.
		nanoseconds := p.Since.Sub(time.UnixMilli(p.Since.UnixMilli())).Nanoseconds()
		text += ";" + string(p.Role) + ";" + string(p.Keys) + ";" + strconv.FormatInt(nanoseconds, 10)
	}
	return backend.Header{Name: partHeader, Value: text}
}

// PartOf undoes Part.Header. It reports false if r is no part.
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

// markOf returns the record that says that these parts have gone on.
func markOf(k Key, ids []ID) *backend.Record {
	b := []byte("1;" + k.String())
	for _, id := range ids {
		b = strconv.AppendUint(append(b, ';'), uint64(id), 16)
	}
	return &backend.Record{Header: []backend.Header{{Name: markHeader, Value: string(b)}}}
}

// parseMark undoes markOf. It reports false if r is no mark.
func parseMark(r *backend.Record) (k Key, ids []ID, ok bool) {
	f := fields(r, markHeader)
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

// Short returns as much of a text as a part keeps.
func Short(text string) string {
	if len(text) <= maxText {
		return text
	}
	return strings.ToValidUTF8(text[:maxText], "")
}

func encodeText(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(Short(text))) }

func decodeText(text string) string {
	b, _ := base64.RawURLEncoding.DecodeString(text) // a damaged text is no reason to lose its part
	return string(b)
}
