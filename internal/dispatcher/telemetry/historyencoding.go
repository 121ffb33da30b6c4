package telemetry

import (
	"encoding/binary"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// maxText is the maximum length in bytes of each string in an encoded hop.
const maxText = 440

// maxBegan limits the encoded size of a hop's list of started tasks, in bytes.
const maxBegan = 2 << 10

// cut shortens a text to maxText, at a character boundary.
func cut(text string) string { return cutAt(text, maxText) }

func cutAt(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	end := maxBytes
	for end > maxBytes-utf8.UTFMax && !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end]
}

// wholeNames shortens a comma-separated list to as many complete names as fit, followed by "...".
func wholeNames(names string) string {
	const more = ",..."
	if len(names) <= maxText {
		return names
	}
	names = names[:maxText-len(more)]
	return names[:max(0, strings.LastIndexByte(names, ','))] + more
}

// texts returns h's string fields in encoding order. Namespace, Source and ID must come first, as decoder.head reads only those.
func texts(h *adminapi.Hop) [24]*string {
	return [...]*string{
		&h.Namespace, &h.Source, &h.ID, &h.Type, &h.Leg, &h.Travel, &h.Channel, &h.Subscription, &h.Dest,
		&h.Error, &h.AnswerID, &h.AnswerSource, &h.Pod, &h.Spilled, &h.Trace, &h.Answer, &h.Step, &h.For, &h.Ending,
		&h.Task, &h.RunID, &h.RunSource, &h.WorkflowID, &h.Scope,
	}
}

// The bits that encode the boolean properties of an adminapi.Hop.
const (
	byReference = 1 << iota
	answered
	renamed // the reply has a new ID or source; keep in the first 7 flags, as decoder.renamed reads one byte
	slow
	final
	lateAnswer
	onward
	abandoned
	innerRun
)

func flagsOf(h *adminapi.Hop) (flags uint64) {
	if h.Reference {
		flags |= byReference
	}
	if h.Answered {
		flags |= answered
	}
	if h.AnswerID != "" {
		flags |= renamed
	}
	if h.Slow {
		flags |= slow
	}
	if h.Final {
		flags |= final
	}
	if h.Late {
		flags |= lateAnswer
	}
	if h.Onward {
		flags |= onward
	}
	if h.Abandoned {
		flags |= abandoned
	}
	if h.Inner {
		flags |= innerRun
	}
	return flags
}

func encodeHop(b []byte, h *adminapi.Hop) []byte {
	due := uint64(0)
	if h.Due != nil {
		due = uint64(h.Due.UnixNano())
	}
	for _, n := range [...]uint64{
		flagsOf(h), uint64(h.Start.UnixNano()), uint64(h.Took), uint64(h.Pause), uint64(h.Bytes), uint64(h.Attempt), uint64(h.Status), due,
		uint64(h.ColdStart), uint64(h.Queued),
	} {
		b = binary.AppendUvarint(b, n)
	}
	for _, t := range texts(h) {
		if *t == "" { // fast path: about half of the strings are empty
			b = append(b, 0)
			continue
		}
		text := cut(*t)
		b = binary.AppendUvarint(b, uint64(len(text)))
		b = append(b, text...)
	}
	limit := min(len(b)+maxBegan, chunkBytes-maxText)
	for _, one := range h.Began {
		if len(b) >= limit {
			break
		}
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(one.Times)), uint64(len(one.Task)))
		b = append(b, one.Task...)
	}
	return b
}

func decodeHop(d decoder) (h adminapi.Hop) {
	flags := d.number()
	h.Reference, h.Answered, h.Slow = flags&byReference != 0, flags&answered != 0, flags&slow != 0
	h.Final, h.Onward, h.Late = flags&final != 0, flags&onward != 0, flags&lateAnswer != 0
	h.Abandoned, h.Inner = flags&abandoned != 0, flags&innerRun != 0
	h.Start = time.Unix(0, int64(d.number())).UTC()
	h.Took, h.Pause = time.Duration(d.number()), time.Duration(d.number())
	h.Bytes, h.Attempt, h.Status = int64(d.number()), int(d.number()), int(d.number())
	if due := d.number(); due != 0 {
		at := time.Unix(0, int64(due)).UTC()
		h.Due = &at
	}
	h.ColdStart, h.Queued = time.Duration(d.number()), time.Duration(d.number())
	for _, t := range texts(&h) {
		*t = string(d.text())
	}
	for len(d) > 0 {
		h.Began = append(h.Began, adminapi.Begun{Times: int(d.number()), Task: string(d.text())})
	}
	h.Why = adminapi.Why(h.Status, h.Error, h.Answer)
	return h
}

// head holds the leading fields of an encoded hop. A search decodes the head of every hop, and the rest only when needed.
type head struct {
	end                   int64 // Unix time in nanoseconds
	namespace, source, id []byte
}

// renamed reports whether the step replied with a different event ID or source than it received. It reads only the hop's first byte.
func (d decoder) renamed() bool { return d[0]&renamed != 0 }

func (d decoder) head() (h head) {
	d.number() // skip the flags
	h.end = int64(d.number() + d.number())
	for range 7 { // skip Pause, Bytes, Attempt, Status, Due, ColdStart and Queued
		d.number()
	}
	h.namespace, h.source, h.id = d.text(), d.text(), d.text()
	return h
}

// decoder is the unread rest of an encoded hop.
type decoder []byte

func (d *decoder) number() uint64 {
	v, n := binary.Uvarint(*d)
	*d = (*d)[n:]
	return v
}

func (d *decoder) text() []byte {
	n := d.number()
	text := (*d)[:n]
	*d = (*d)[n:]
	return text
}
