// Package mapping turns the records of users' topics and streams into events, and back.
package mapping

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

const (
	partitionKey = "partitionkey"
	tombstone    = "tombstone"
	contentType  = "content-type"

	// maxKeyBytes lets a key fit into event.MaxHeader three times: as key, partitionkey and binarykey.
	maxKeyBytes = 7 << 10
	// A wrapped record stays below an event's limits, so that a step can return its attributes and add some.
	maxWrappedBytes      = event.MaxHeader - 1<<10
	maxWrappedAttributes = event.MaxAttributes - 16
)

// Binding describes how one kind of server carries events.
type Binding struct {
	attributePrefix string // of the headers that are attributes
	percentEncoded  bool   // the values of those headers
	bareStructured  bool   // structured mode needs no content type
	wrappedType     string
	wrappedPrefix   string // of the attributes that hold a wrapped record's headers
}

// The bindings.
var (
	Kafka = &Binding{attributePrefix: "ce_", wrappedType: "dev.knative.kafka.event", wrappedPrefix: "kafkaheader"}
	NATS  = &Binding{attributePrefix: "ce-", percentEncoded: true, bareStructured: true, wrappedType: "dev.sidestep.nats.message", wrappedPrefix: "natsheader"}
)

// Record is a record as its producer wrote it.
type Record struct {
	// ID, Source, Subject and Time are used if the record is wrapped. Time may be zero.
	ID, Source, Subject string
	Time                time.Time
	// Position is added to every event.
	Position []event.Attribute
	Key      string
	// Headers have their names in lower case.
	Headers []event.Attribute
	// Value becomes the event's data, without a copy.
	Value []byte
	Null  bool
}

func (r *Record) header(name string) string {
	for _, h := range slices.Backward(r.Headers) {
		if h.Name == name {
			return strings.TrimSpace(h.Value)
		}
	}
	return ""
}

// Read converts any record to an event. The caller sets the result's Offset and Name.
func (b *Binding) Read(r *Record) driver.Record {
	added := slices.Clip(r.Position)
	if r.Null {
		added = append(added, event.Attribute{Name: tombstone, Value: "true"})
	}
	key, keyErr := keyAttributes(r.Key)
	e, err := b.decode(r)
	if e != nil && err == nil {
		if e.Get(partitionKey) == "" {
			e, err = e.With(slices.Concat(added, key)...), keyErr
		} else {
			e = e.With(added...)
		}
		if size := headerBytes(e); size > event.MaxHeader {
			err = fmt.Errorf("%w: with the record's key they take %d bytes, at most %d are accepted", event.ErrAttributes, size, event.MaxHeader)
		}
		if err == nil {
			return driver.Record{Event: e}
		}
	}
	if key != nil {
		key = append(key, event.Attribute{Name: "key", Value: key[0].Value})
	}
	e = b.wrap(r, slices.Concat(added, key))
	omitted := b.addHeaders(e, r.Headers)
	return driver.Record{Event: e, Invalid: cmp.Or(err, keyErr), HeadersOmitted: omitted, Wrapped: true}
}

func keyAttributes(key string) ([]event.Attribute, error) {
	switch text := asText(key); {
	case key == "":
		return nil, nil
	case escapedBytes(text) > maxKeyBytes:
		return nil, fmt.Errorf("the record's key takes %d bytes as an attribute: at most %d are accepted", escapedBytes(text), maxKeyBytes)
	case text != key:
		return []event.Attribute{{Name: partitionKey, Value: text}, {Name: stream.BinaryKeyAttribute, Value: text}}, nil
	}
	return []event.Attribute{{Name: partitionKey, Value: key}}, nil
}

// literal keeps event.FromFields from decoding a value that was never encoded.
var literal = strings.NewReplacer("%", "%25", `"`, "%22")

// decode returns nil and no error if the record does not claim to be a CloudEvent. It applies the rules for a posted event, which
// ignore Sidestep's internal headers.
func (b *Binding) decode(r *Record) (*event.Event, error) {
	mediaType := cmp.Or(r.header(contentType), r.header(b.attributePrefix+"datacontenttype"))
	claimed := r.header(b.attributePrefix+"specversion") != "" || isStructured(mediaType) && !r.Null
	if !claimed {
		if !b.bareStructured || mediaType != "" || !bytes.Contains(r.Value, []byte(`"specversion"`)) {
			return nil, nil
		}
		mediaType = event.StructuredContentType
	}
	fields := make([]event.Attribute, 0, len(r.Headers)+1)
	for _, h := range r.Headers {
		if name, ok := strings.CutPrefix(h.Name, b.attributePrefix); ok {
			if h.Name = "ce-" + name; !b.percentEncoded {
				h.Value = literal.Replace(h.Value)
			}
		} else if strings.HasPrefix(h.Name, "ce-") {
			continue
		}
		fields = append(fields, h)
	}
	e, err := event.FromFields(append(fields, event.Attribute{Name: contentType, Value: mediaType}), r.Value)
	if err != nil && !claimed {
		return nil, nil
	}
	return e, err
}

func isStructured(mediaType string) bool {
	return event.StructuredOnly(&event.Event{DataContentType: mediaType})
}

func (b *Binding) wrap(r *Record, attributes []event.Attribute) *event.Event {
	e := &event.Event{SpecVersion: "1.0", ID: r.ID, Source: r.Source, Type: b.wrappedType, Attributes: attributes}
	if subject := asText(r.Subject); escapedBytes(subject) <= maxKeyBytes {
		e.Attributes = append(e.Attributes, event.Attribute{Name: "subject", Value: subject})
	}
	if t := r.Time.UTC(); t.Year() >= 1970 && t.Year() <= 9999 {
		e.Attributes = append(e.Attributes, event.Attribute{Name: "time", Value: t.Format(time.RFC3339Nano)})
	}
	if len(r.Value) > 0 {
		e.Data = r.Value
	}
	return e
}

// addHeaders adds the headers that fit to a wrapped record. Of headers with the same name the last counts, as in Kafka's clients.
func (b *Binding) addHeaders(e *event.Event, headers []event.Attribute) (omitted bool) {
	if len(headers) == 0 {
		return false
	}
	room := maxWrappedBytes - headerBytes(e)
	for _, h := range slices.Backward(headers) {
		a := event.Attribute{Name: b.wrappedPrefix + strings.Map(letterOrDigit, h.Name), Value: asText(h.Value)}
		size := len("ce-: \r\n") + len(a.Name) + escapedBytes(a.Value)
		switch {
		case size > room:
			omitted = true
			continue
		case h.Name == contentType && isASCII(h.Value) && !isStructured(strings.TrimSpace(h.Value)):
			e.DataContentType = cmp.Or(e.DataContentType, strings.TrimSpace(h.Value))
		case len(e.Attributes) >= maxWrappedAttributes || event.ValidName(a.Name) != nil ||
			slices.ContainsFunc(e.Attributes, func(other event.Attribute) bool { return other.Name == a.Name }):
			omitted = true
			continue
		default:
			e.Attributes = append(e.Attributes, a)
			if (h.Name == "traceparent" || h.Name == "tracestate") && isASCII(h.Value) && 2*size <= room {
				e.Transport = append(e.Transport, event.Attribute{Name: h.Name, Value: strings.TrimSpace(h.Value)})
				size *= 2
			}
		}
		room -= size
	}
	return omitted
}

func letterOrDigit(c rune) rune {
	if c >= 'a' && c <= 'z' || c >= '0' && c <= '9' {
		return c
	}
	return -1
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(c rune) bool { return c < ' ' || c > '~' })
}

// asText returns s if it is printable UTF-8, and else its base64 form. It does not use unicode.IsPrint, whose answers change with
// Go's version, because a key must keep its form across upgrades.
func asText(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl) {
		return s
	}
	return base64.StdEncoding.EncodeToString([]byte(s))
}

// escapedBytes returns the size of an attribute's value in an HTTP header.
func escapedBytes(s string) int {
	n := len(s)
	for _, c := range []byte(s) {
		if c <= ' ' || c > '~' || c == '"' || c == '%' {
			n += 2
		}
	}
	return n
}

func headerBytes(e *event.Event) (n int) {
	event.AppendHTTPHeader(func(name, value string) { n += len(name) + len(value) + len(": \r\n") }, e)
	return n
}
