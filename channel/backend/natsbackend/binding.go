package natsbackend

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/percent"
)

// A record is encoded in the binary mode of the CloudEvents NATS protocol binding: its headers become message headers, and its
// data becomes the payload. Two headers may be added:
//
//	Nats-Msg-Id    for deduplication, if the record has a Dedup
//	sidestep-key   the key, percent-encoded, unless ce-partitionkey already holds it
//
// This file encodes and decodes the header block itself. The client library keeps headers in a map, which loses their order and
// costs an allocation per header on every delivery. See wire for how the block bypasses the library.
const (
	headerLine   = "NATS/1.0\r\n"
	newline      = "\r\n"
	separator    = ": "
	idHeader     = "Nats-Msg-Id"
	keyHeader    = "sidestep-key"
	keyAttribute = "ce-partitionkey"
)

// wireOverhead is how many bytes a NATS message may need beyond Record.Size: for the protocol version, the message ID, the key header, and
// the length prefixes of large headers.
const wireOverhead = 4096

// maxHeaders is the maximum size in bytes of record headers sent as NATS headers. JetStream allows 64 KiB, including the message ID.
const maxHeaders = 48 << 10

// appendMessage encodes a record of log i as a NATS message, and appends it to dst. It also returns the size of the leading header block.
func appendMessage(dst []byte, i backend.Incarnation, r *backend.Record) (message []byte, headers int) {
	bound := expressible(r)
	if !bound && r.Dedup == "" {
		return appendPacked(dst, r), 0
	}
	start := len(dst)
	dst = append(dst, headerLine...)
	if r.Dedup != "" {
		// JetStream deduplicates per stream, and logs share streams. Prefix the message ID with the log's unique ID to keep logs apart.
		dst = append(append(dst, idHeader...), separator...)
		dst = append(append(dst, i...), '.')
		dst = append(appendEscaped(dst, r.Dedup), newline...)
	}
	if bound {
		dst = appendHeaders(dst, r)
	}
	dst = append(dst, newline...)
	headers = len(dst) - start
	if bound {
		return append(dst, r.Data...), headers
	}
	return appendPacked(dst, r), headers
}

func appendHeaders(dst []byte, r *backend.Record) []byte {
	key := "" // the key that a reader would infer from the headers
	for i := range r.Header {
		h := &r.Header[i]
		if len(h.Name) == len(keyAttribute) && strings.EqualFold(h.Name, keyAttribute) {
			key = h.Value
		}
		dst = append(append(dst, h.Name...), separator...)
		dst = append(append(dst, h.Value...), newline...)
	}
	if key != r.Key || strings.IndexByte(key, '%') >= 0 {
		dst = append(append(dst, keyHeader...), separator...)
		dst = append(appendEscaped(dst, r.Key), newline...)
	}
	return dst
}

// expressible reports whether r's headers and key can be sent as NATS headers. If not, we encode the whole record into the payload. Readers
// expect that encoding in any message without headers, so it is also used for a record with no headers and no key.
func expressible(r *backend.Record) bool {
	if len(r.Header) == 0 && r.Key == "" {
		return false
	}
	size := 3 * len(r.Key)
	for i := range r.Header {
		h := &r.Header[i]
		if size += len(h.Name) + len(h.Value) + len(separator) + len(newline); size > maxHeaders {
			return false
		}
		if !plainName(h.Name) || !plainValue(h.Value) {
			return false
		}
	}
	return size <= maxHeaders
}

// plainName reports whether s is a valid header name (an RFC 9110 token) that neither NATS nor decodeMessage reserves.
func plainName(s string) bool {
	if s == "" {
		return false
	}
	for i := range len(s) {
		if !tokens[s[i]] {
			return false
		}
	}
	switch s[0] | 0x20 {
	case 'n':
		return !isBrokerHeader(s)
	case 's':
		return !strings.EqualFold(s, keyHeader) && !strings.EqualFold(s, "status")
	case 'd':
		return !strings.EqualFold(s, "description")
	}
	return true
}

// isBrokerHeader reports whether a header name is reserved for NATS.
func isBrokerHeader(name string) bool {
	const prefix = "nats-"
	return len(name) >= len(prefix) && strings.EqualFold(name[:len(prefix)], prefix)
}

func plainValue(s string) bool {
	if s == "" {
		return true
	}
	return !blank(s[0]) && !blank(s[len(s)-1]) &&
		strings.IndexByte(s, '\r') < 0 && strings.IndexByte(s, '\n') < 0 && strings.IndexByte(s, 0) < 0
}

func blank(c byte) bool { return c == ' ' || c == '\t' }

// tokens are the characters of a token (RFC 9110, 5.6.2).
var tokens = func() (t [256]bool) {
	for c := range t {
		t[c] = c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' ||
			strings.IndexByte("!#$%&'*+-.^_`|~", byte(c)) >= 0
	}
	return t
}()

// appendEscaped appends s to dst, percent-encoding '%' and all bytes that are not visible ASCII. percent.Decode reverses it.
func appendEscaped(dst []byte, s string) []byte {
	const hex = "0123456789ABCDEF"
	for i := range len(s) {
		if c := s[i]; c > ' ' && c < 0x7f && c != '%' {
			dst = append(dst, c)
		} else {
			dst = append(dst, '%', hex[c>>4], hex[c&15])
		}
	}
	return dst
}

// decodeMessage decodes the NATS message p into r. Pass headed=true if p begins with a header block. r.Data points into p, while the key
// and headers are copied. Messages from other programs are not validated.
func decodeMessage(p []byte, headed bool, r *backend.Record) error {
	if !headed {
		return decodePayload(p, r)
	}
	end := bytes.Index(p, []byte("\r\n\r\n"))
	first := bytes.IndexByte(p, '\n') + 1
	if end < 0 {
		return fmt.Errorf("header block without an end: %w", errMalformed)
	}
	data := p[end+4 : len(p) : len(p)]
	if end < first { // there is no header
		return decodePayload(data, r)
	}
	bound := decodeHeaders(string(p[first:end+2]), r)
	if !bound {
		return decodePayload(data, r)
	}
	r.Data = data
	return nil
}

// decodeHeaders parses header lines into r. It reports whether any of them belongs to the record and not to NATS.
func decodeHeaders(lines string, r *backend.Record) bool {
	r.Header = make([]backend.Header, 0, strings.Count(lines, "\n"))
	var key, attribute string
	bound, keyed := false, false
	for lines != "" {
		var line string
		line, lines, _ = strings.Cut(lines, "\n")
		line = strings.TrimSuffix(line, "\r")
		name, value, ok := strings.Cut(line, ":")
		for value != "" && blank(value[0]) {
			value = value[1:]
		}
		switch {
		// Skip NATS's own headers, and malformed lines that a client library would have rejected.
		case !ok, name == "", strings.IndexByte(line, '\r') >= 0, strings.IndexByte(line, 0) >= 0, isBrokerHeader(name):
			continue
		case name == keyHeader:
			key, keyed = percent.Decode(value), true
		default:
			if len(name) == len(keyAttribute) && strings.EqualFold(name, keyAttribute) {
				attribute = value
			}
			r.Header = append(r.Header, backend.Header{Name: name, Value: value})
		}
		bound = true
	}
	if !keyed {
		key = percent.Decode(attribute)
	}
	r.Key = key
	if len(r.Header) == 0 {
		r.Header = nil
	}
	return bound
}

// decodePayload decodes a message whose metadata is in the payload. That is either our own format (appendPacked), or another
// program's CloudEvent in structured mode.
func decodePayload(p []byte, r *backend.Record) error {
	if len(p) > 0 && p[0] == packedVersion {
		return decodePacked(p, r)
	}
	*r = backend.Record{Data: p}
	if len(p) > 0 && p[0] == '{' {
		var event struct {
			Key string `json:"partitionkey"`
		}
		if json.Unmarshal(p, &event) == nil {
			r.Key = event.Key
		}
	}
	return nil
}
