package workflow

import (
	"bytes"
	"errors"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// JSONType returns "application/json", plus the charset of ContentType if that charset is not UTF-8.
func JSONType(contentType string) string {
	if charset := requests.CharsetOf(contentType); !requests.IsUTF8(charset) {
		return "application/json; charset=" + charset
	}
	return "application/json"
}

// UTF8 returns the data converted to UTF-8 if it is JSON or text in another charset. Other data is returned unchanged.
func (m *Message) UTF8() []byte {
	text, _ := m.Text()
	return text
}

// Text is like UTF8, but also reports whether every character could be decoded.
func (m *Message) Text() (_ []byte, readable bool) {
	isJSON, charset := IsJSON(m.ContentType), requests.CharsetOf(m.ContentType)
	if requests.IsUTF8(charset) || requests.IsASCII(charset) || !isJSON && !requests.IsText(m.ContentType) {
		return m.Data, utf8.Valid(m.Data)
	}
	from := requests.EncodingOf(charset)
	// Prefer UTF-8 to a declared western charset, which servers often get wrong. Real western text is rarely valid UTF-8.
	mayBeUTF8 := from == charmap.Windows1252 || isJSON && from == charmap.ISO8859_1 ||
		isJSON && strings.HasPrefix(charset, "utf-16") && bytes.IndexByte(m.Data, 0) < 0 // without zero bytes it cannot be UTF-16
	if mayBeUTF8 && utf8.Valid(m.Data) {
		return m.Data, true
	}
	if from != nil {
		text, err := from.NewDecoder().Bytes(m.Data)
		if err == nil && !bytes.ContainsRune(text, utf8.RuneError) { // RuneError marks bytes that are invalid in the charset
			return text, true
		}
	}
	return m.Data, requests.IsPlain(m.Data)
}

// content converts the data for use in expressions: JSON is decoded, text becomes a string, and anything else becomes base64. It goes by
// the content type, so that the result's type does not vary with the bytes. If JSON has undecodable characters, content returns both the
// data and an error. The caller needs the data to find the event's run, and then fails that run with the error.
func (m *Message) content(what string) (any, error) {
	isJSON := IsJSON(m.ContentType)
	switch {
	case m.File != nil:
		return m.File.Reference(), nil
	case len(m.Data) == 0:
		return nil, nil
	case len(m.Data) > MaxData:
		return nil, TooLarge(what)
	case m.ContentType == "" && !utf8.Valid(m.Data), m.ContentType != "" && !isJSON && !requests.IsText(m.ContentType):
		return m.raw(), nil
	}
	text, readable := m.Text()
	var unreadable error
	if !readable {
		unreadable = faults.ValidationError("%s is neither in UTF-8 nor in a charset that its content type %.80q names; a call takes it with output: raw", what, m.ContentType)
		if utf8.Valid(text) {
			unreadable = faults.ValidationError("%s cannot be read in the charset that its content type %.80q names; a call takes it with output: raw", what, m.ContentType)
		}
	}
	if isJSON || m.ContentType == "" {
		data, err := values.Decode(text)
		switch {
		case errors.Is(err, values.ErrTooManyValues):
			return nil, TooLarge(what)
		case err == nil || unreadable != nil:
			return data, unreadable
		case isJSON:
			return nil, faults.ValidationError("%s is not JSON: %v", what, err)
		}
	}
	if unreadable != nil {
		return nil, unreadable
	}
	return string(text), nil
}

// Content returns the data of m as a run's expressions see it. The error is an *Error.
func (m *Message) Content() (any, error) { return m.content("the data") }
