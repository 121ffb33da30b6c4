package event

import (
	"bytes"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// internalPrefix is the name prefix of Sidestep's own record headers.
const internalPrefix = "sidestep-"

// literalsHeader names the attributes that are numbers or booleans in JSON.
const literalsHeader = internalPrefix + "literals"

// ToRecord encodes e for a backend, in the binary mode of the CloudEvents NATS binding. The record includes the transport headers
// and the given extra headers, and shares its Data with e. The record's key is the partitionkey extension.
func ToRecord(e *Event, extra ...backend.Header) backend.Record {
	h := make([]backend.Header, 0, 5+len(e.Attributes)+len(e.Transport)+len(extra))
	AppendHTTPHeader(func(name, value string) {
		h = append(h, backend.Header{Name: name, Value: value})
	}, e)
	if l := e.literals(); l != "" {
		h = append(h, backend.Header{Name: literalsHeader, Value: l})
	}
	return backend.Record{Key: e.Get("partitionkey"), Header: append(h, extra...), Data: e.Data}
}

// RecordSize returns ToRecord(e).Size() without building the record.
func RecordSize(e *Event) int {
	n := len(e.Data) + len(e.Get("partitionkey"))
	if l := e.literals(); l != "" {
		n += len(literalsHeader) + len(l) + 4
	}
	AppendHTTPHeader(func(name, value string) { n += len(name) + len(value) + 4 }, e)
	return n
}

// FromRecord decodes a stored record. The Event shares r's strings and data. The errors are those of FromHTTP.
//
// Other programs may also write to the log, so it accepts their formats too. Header names may be in any case. The content type may be in a
// datacontenttype attribute, where the CloudEvents SDK puts it on NATS. The record may be in structured mode, even with no headers at all
// (the NATS binding before 1.0.3).
func FromRecord(r *backend.Record) (*Event, error) {
	e := &Event{Attributes: make([]Attribute, 0, max(4, len(r.Header)-5))}
	for i := range r.Header {
		if err := e.keep(r.Header[i].Name, r.Header[i].Value); err != nil {
			return nil, err
		}
	}
	if e.SpecVersion == "" && !e.named() {
		if !e.inData(r.Data) {
			return nil, ErrNotCloudEvent
		}
		e.DataContentType = StructuredContentType
		return e.fromStructured(r.Data)
	}
	if err := e.validate(); err != nil {
		return nil, err
	}
	if len(r.Data) > 0 {
		e.Data = r.Data
	}
	return e, nil
}

// inData reports whether a record without attributes is in structured mode.
func (e *Event) inData(data []byte) bool {
	if e.DataContentType != "" {
		return hasMediaType(e.DataContentType, StructuredContentType)
	}
	data = bytes.TrimLeft(bytes.TrimPrefix(data, byteOrderMark), " \t\r\n")
	return len(data) > 0 && data[0] == '{'
}

// keep processes one header of a record.
func (e *Event) keep(name, value string) error {
	name = strings.ToLower(name) // no copy if name is in lower case already
	switch {
	case name == contentType:
		e.DataContentType = value
	case name == contentEncoding:
		return e.encode(value)
	case strings.HasPrefix(name, prefix):
		if name == "ce-datacontenttype" {
			if e.DataContentType == "" {
				e.DataContentType = value
			}
			return nil
		}
		return e.set(name[len(prefix):], unescape(value), maxRecordAttributes)
	case name == literalsHeader:
		e.uncommon().literals = value
	case strings.HasPrefix(name, internalPrefix):
	case transport(name, value):
		e.Transport = append(e.Transport, Attribute{name, value})
	}
	return nil
}
