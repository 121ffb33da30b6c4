package event

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
)

// members calls f for each member of the JSON object in body, in order. Values alias body. encoding/json only validates the
// syntax: decoding into a map would lose the order and hide duplicates, and json.Decoder costs ten allocations per member.
func members(body []byte, f func(name string, value json.RawMessage) error) error {
	if !json.Valid(body) {
		var v json.RawMessage
		return invalid("body is not a JSON object: %w", json.Unmarshal(body, &v))
	}
	s := scanner{body, 0}
	if s.next() != '{' {
		return invalid("body is JSON, but not an object")
	}
	s.at++
	for s.next() != '}' {
		if s.body[s.at] == ',' {
			s.at++
			s.next()
		}
		name := text(s.value())
		s.next()
		s.at++ // skip the colon
		s.next()
		if err := f(name, s.value()); err != nil {
			return err
		}
	}
	return nil
}

// SplitBatch returns the first n events of a body in batched mode, undecoded. They alias body. The error wraps ErrInvalid.
func SplitBatch(body []byte, n int) (events [][]byte, _ error) {
	s := scanner{bytes.TrimPrefix(body, byteOrderMark), 0}
	if !json.Valid(s.body) {
		return nil, invalid("batch: want a JSON array of events: %s", mistakeIn(s.body))
	}
	if s.next() != '[' {
		return nil, invalid("batch: want a JSON array of events")
	}
	for s.at++; s.next() != ']' && len(events) < n; {
		if events = append(events, s.value()); s.next() == ',' {
			s.at++
		}
	}
	return events, nil
}

// mistakeIn says where a batch stops being valid JSON.
func mistakeIn(batch []byte) string {
	d := json.NewDecoder(bytes.NewReader(batch))
	var skipped json.RawMessage
	n := 0 // valid events
	if first, _ := d.Token(); first == json.Delim('[') {
		for ; beginsEvent(batch[d.InputOffset():], n > 0); n++ {
			if err := d.Decode(&skipped); err != nil {
				return fmt.Sprintf("event %d: %v", n+1, err)
			}
		}
	}
	err := json.Unmarshal(batch, &skipped)
	if n > 0 {
		return fmt.Sprintf("after event %d: %v", n, err)
	}
	return fmt.Sprint(err)
}

// beginsEvent reports whether the rest of a batch goes on with an event, valid or not.
func beginsEvent(rest []byte, needsComma bool) bool {
	rest, hasComma := bytes.CutPrefix(bytes.TrimSpace(rest), []byte(","))
	rest = bytes.TrimSpace(rest)
	return hasComma == needsComma && len(rest) > 0 && !bytes.ContainsAny(rest[:1], ",]}")
}

// scanner walks through JSON that is known to be valid.
type scanner struct {
	body []byte
	at   int
}

// next skips white space and returns the following byte.
func (s *scanner) next() byte {
	for {
		switch c := s.body[s.at]; c {
		case ' ', '\t', '\r', '\n':
			s.at++
		default:
			return c
		}
	}
}

// value returns the JSON value at the current position, and advances past it.
func (s *scanner) value() json.RawMessage {
	start, depth := s.at, 0
	for {
		switch s.body[s.at] {
		case '"':
			s.skipString()
		case '{', '[':
			depth++
			s.at++
			continue
		case '}', ']':
			depth--
			s.at++
		default:
			s.skipScalar()
		}
		if depth == 0 {
			return s.body[start:s.at:s.at]
		}
	}
}

func (s *scanner) skipString() {
	for s.at++; s.body[s.at] != '"'; s.at++ {
		if s.body[s.at] == '\\' {
			s.at++
		}
	}
	s.at++
}

// skipScalar moves to the end of a number or a word. Within an array or object it also skips separators.
func (s *scanner) skipScalar() {
	for s.at++; s.at < len(s.body); s.at++ {
		switch s.body[s.at] {
		case '"', '{', '[', '}', ']', ',', ' ', '\t', '\r', '\n':
			return
		}
	}
}

// text returns the value of a JSON string. The result does not alias raw.
func text(raw json.RawMessage) string {
	if bytes.IndexByte(raw, '\\') < 0 {
		return string(raw[1 : len(raw)-1])
	}
	var s string
	_ = json.Unmarshal(raw, &s) // raw has already been validated
	return s
}

// appendString appends s as a JSON string.
func appendString(dst []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c >= 0x7f || strings.IndexByte(`"\<>&`, c) >= 0 {
			quoted, _ := json.Marshal(s) // marshaling a string cannot fail
			return append(dst, quoted...)
		}
	}
	dst = append(append(dst, '"'), s...)
	return append(dst, '"')
}

func isNull(raw json.RawMessage) bool { return len(raw) == 0 || string(raw) == "null" }

// isJSON reports whether a media type is JSON (RFC 6839 for the suffix).
func isJSON(contentType string) bool {
	media, _, _ := strings.Cut(contentType, ";")
	media = strings.ToLower(strings.TrimSpace(media))
	return strings.HasSuffix(media, "/json") || strings.HasSuffix(media, "+json")
}
