package flow

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// An event that waits for a retry is stored in its step's log, or in a separate log for waiting events. A header records the attempts so
// far, so that whoever reads the record continues from there instead of starting over:
//
//	sidestep-tried: 1;<subscription UID>;<attempts>;<earliest next attempt, unix ms>;
//	                <status>;<retry after, ms>;<base64 body>;<base64 error>;<base64 mac>
//
// Version 2 adds these fields before the mac:
//
//	;<Tried.UncountedSince in unix ms, or 0>;<Progress.Leg>;<Progress.Pauses>
//
// Version 2 is written only if one of these fields is set, so that older releases can read all other records. For the same
// reason, Tried.Final is encoded as a <retry after> of -1 instead of a new field.
//
// The header is signed because other programs may write to the broker's logs. A forged "already failed with 400" would
// dead-letter any event without an attempt. The signature covers the event's id and source, so it cannot be moved to another
// event.
const (
	triedHeader = "sidestep-tried"
	// The number of fields in each version, including the version and the mac.
	triedFields1 = 9
	triedFields2 = 12

	// maxErrorText limits the text of the error, in bytes.
	maxErrorText = 256
	// MaxProgressHeader is the maximum combined size of the sidestep-tried and sidestep-steps headers, in bytes.
	MaxProgressHeader = 512 + maxRecordedSteps*sumBytes + (egress.MaxErrorBody+maxErrorText+sha256.Size)*4/3
)

// Progress is the delivery state of an event at one subscription.
type Progress struct {
	Tried Tried
	// Leg is where the event is being sent: ToStep, ToReply or ToDeadLetter.
	Leg Leg
	// Pauses counts how often the event has backed off because a dead letter sink or a store was unavailable.
	Pauses int
}

// Tried describes the attempts to send an event to one destination: its step, the reply address or the dead letter sink.
type Tried struct {
	egress.Tried
	// UncountedSince is the time of the first attempt that did not count against the retry limit, usually because the target was
	// busy. It is zero if there was none.
	UncountedSince time.Time
	// Final means that the step's retries are used up. It is stored because the policy is unavailable once the step is removed.
	Final bool
}

// None reports whether there was no attempt yet.
func (t *Tried) None() bool { return t.Attempts == 0 && t.UncountedSince.IsZero() }

// Header returns a signed record header that stores p, the retry state of event e at the subscription with this UID.
func (s *Signer) Header(e *event.Event, uid string, p *Progress) backend.Header {
	t := &p.Tried
	var text string
	if t.Last.Err != nil {
		text = t.Last.Err.Error()
	}
	if len(text) > maxErrorText {
		text = strings.ToValidUTF8(text[:maxErrorText-len("...")], "") + "..."
	}
	b64 := base64.RawURLEncoding.EncodeToString
	fields := []string{
		"1",
		uid,
		strconv.Itoa(t.Attempts),
		strconv.FormatInt(t.NotBefore.UnixMilli(), 10),
		strconv.Itoa(t.Last.Status),
		strconv.FormatInt(t.Last.RetryAfter.Milliseconds(), 10),
		b64(t.Last.Body[:min(len(t.Last.Body), egress.MaxErrorBody)]),
		b64([]byte(text)),
	}
	if t.Final {
		fields[5] = "-1"
	}
	if !t.UncountedSince.IsZero() || p.Leg != ToStep || p.Pauses > 0 {
		fields[0] = "2"
		since := int64(0)
		if !t.UncountedSince.IsZero() {
			since = t.UncountedSince.UnixMilli()
		}
		fields = append(fields, strconv.FormatInt(since, 10), p.Leg.String(), strconv.Itoa(p.Pauses))
	}
	payload := strings.Join(fields, ";")
	return backend.Header{Name: triedHeader, Value: payload + ";" + b64(s.sign(e, payload))}
}

// Progress reads the retry state of event e from its record. It returns nil if the record has none for the subscription with this UID.
//
// If the step has already answered and only the reply is left to send, any UID is accepted. Only one subscription reads such a record, so a
// different UID just means that the flow was recreated.
func (s *Signer) Progress(r *backend.Record, e *event.Event, uid string) (*Progress, error) {
	value := HeaderValue(r, triedHeader)
	if value == "" {
		return nil, nil // most events have not been tried
	}
	p, err := s.parse(value, e, uid)
	if err != nil {
		return nil, fmt.Errorf("read header %s: %w", triedHeader, err)
	}
	return p, nil
}

func (s *Signer) parse(value string, e *event.Event, uid string) (*Progress, error) {
	f := strings.Split(value, ";")
	if !(f[0] == "1" && len(f) == triedFields1 || f[0] == "2" && len(f) == triedFields2) {
		return nil, fmt.Errorf("%d fields of version %.8q, want %d of version 1 or %d of version 2",
			len(f), f[0], triedFields1, triedFields2)
	}
	sum, err := base64.RawURLEncoding.DecodeString(f[len(f)-1])
	if err != nil {
		return nil, err
	}
	if !s.signed(sum, e, value[:strings.LastIndexByte(value, ';')]) {
		return nil, ErrForged
	}
	if f[1] != uid && (f[0] == "1" || f[triedFields1] != ToReply.String()) {
		return nil, nil
	}
	p, err := parseTried(f)
	if err != nil || f[0] == "1" {
		return p, err
	}
	return p, p.parseMore(f[triedFields1-1:])
}

// parseTried parses the fields that versions 1 and 2 of the sidestep-tried header have in common.
func parseTried(f []string) (*Progress, error) {
	n, err := numbers(f[2:6])
	if err != nil {
		return nil, err
	}
	body, err := base64.RawURLEncoding.DecodeString(f[6])
	if err != nil {
		return nil, err
	}
	text, err := base64.RawURLEncoding.DecodeString(f[7])
	if err != nil {
		return nil, err
	}
	return &Progress{Tried: Tried{Final: n[3] < 0, Tried: egress.Tried{
		Attempts:  int(n[0]),
		NotBefore: time.UnixMilli(n[1]),
		Last: egress.Result{
			Status:     int(n[2]),
			RetryAfter: time.Duration(max(0, n[3])) * time.Millisecond,
			Body:       body,
			Attempts:   int(n[0]),
			Err:        errors.New(string(text)),
		},
	}}}, nil
}

// parseMore reads the fields that only version 2 has.
func (p *Progress) parseMore(f []string) error {
	leg := slices.IndexFunc([]Leg{ToStep, ToReply, ToDeadLetter}, func(l Leg) bool { return l.String() == f[1] })
	if leg < 0 {
		return fmt.Errorf("unknown leg %.16q", f[1])
	}
	n, err := numbers([]string{f[0], f[2]})
	if err != nil {
		return err
	}
	if n[0] > 0 {
		p.Tried.UncountedSince = time.UnixMilli(n[0])
	}
	p.Leg, p.Pauses = Leg(leg), int(n[1])
	return nil
}

func numbers(f []string) ([]int64, error) {
	n := make([]int64, len(f))
	for i := range f {
		var err error
		if n[i], err = strconv.ParseInt(f[i], 10, 64); err != nil {
			return nil, err
		}
	}
	return n, nil
}

// StatedProgress is like Signer.Progress but skips the signature check, for display only. It returns nil for a malformed header.
func StatedProgress(r *backend.Record) *Progress {
	f := strings.Split(HeaderValue(r, triedHeader), ";")
	if len(f) < triedFields1 {
		return nil
	}
	p, _ := parseTried(f)
	return p
}

// Due returns the time of a waiting event's next attempt. It skips the signature check, because the result affects only when the
// record is read.
func Due(r *backend.Record) time.Time {
	f := strings.SplitN(HeaderValue(r, triedHeader), ";", 5)
	if len(f) < 5 {
		return time.Time{}
	}
	ms, err := strconv.ParseInt(f[3], 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}
