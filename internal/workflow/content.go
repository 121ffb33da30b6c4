package workflow

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
)

// IsJSON reports whether contentType is a JSON media type.
func IsJSON(contentType string) bool {
	mediaType := mediaTypeOf(contentType)
	return strings.HasSuffix(mediaType, "/json") || strings.HasSuffix(mediaType, "+json")
}

func mediaTypeOf(contentType string) string {
	mediaType, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(mediaType))
}

var (
	textType = regexp.MustCompile(`^text/|[/+-](xml|yaml|ndjson|javascript|urlencoded)$`)
	fileType = regexp.MustCompile(`^(image|audio|video|font|model|binary)/|` +
		`[/+.-](octet-stream|download|pdf|[bg]?zip2?|compressed|tar|xz|zstd|rar|archive|msword|msexcel|protobuf|msgpack|cbor|avro|parquet|sqlite3|wasm)$|` +
		`^application/(vnd\.(ms-|openxmlformats|oasis|apache\.arrow)|pkcs|pkix|x-pkcs|font-|ogg|dicom)`)
	charsetParameter = regexp.MustCompile(`(?i);\s*charset\s*=\s*["']?([^"';,\s]*)`)
)

// isText reports whether contentType denotes text. An unknown type counts as text if it has a charset. A known binary type never
// counts as text, because some servers add a charset to every file.
func isText(contentType string) bool {
	mediaType, charset := mediaTypeOf(contentType), charsetOf(contentType)
	return textType.MatchString(mediaType) || charset != "" && charset != "binary" && !fileType.MatchString(mediaType)
}

func charsetOf(contentType string) string {
	if strings.Contains(contentType, ";") {
		if found := charsetParameter.FindStringSubmatch(contentType); found != nil {
			return strings.ToLower(found[1])
		}
	}
	return ""
}

// isUTF8 reports whether charset is a name for UTF-8 or leaves the encoding unspecified.
func isUTF8(charset string) bool {
	return charset == "" || charset == "binary" || strings.HasPrefix(charset, "utf8") || charset == "utf_8" || strings.HasSuffix(charset, "utf-8")
}

func isASCII(charset string) bool { return charset == "us-ascii" || charset == "ascii" }

// isPlain reports whether data reads the same in nearly every charset: it is ASCII without NUL (UTF-16) or ESC (ISO 2022) bytes.
func isPlain(data []byte) bool {
	return !slices.ContainsFunc(data, func(b byte) bool { return b >= utf8.RuneSelf || b == 0 || b == 0x1b })
}

// encodingOf returns the encoding for charset, or nil if charset is ASCII or unknown.
func encodingOf(charset string) encoding.Encoding {
	switch charset {
	case "us-ascii", "ascii":
		return nil
	case "iso-8859-1", "latin1", "latin-1": // htmlindex would map these to Windows-1252, as browsers do
		return charmap.ISO8859_1
	case "utf-16": // require a byte order mark; htmlindex would guess the order without one
		return unicode.UTF16(unicode.BigEndian, unicode.ExpectBOM)
	case "cp932":
		charset = "windows-31j"
	}
	if e, err := htmlindex.Get(charset); err == nil && e != encoding.Replacement {
		return e
	}
	return nil
}

// JSONType returns "application/json", plus the charset of contentType if that charset is not UTF-8.
func JSONType(contentType string) string {
	if charset := charsetOf(contentType); !isUTF8(charset) {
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
	isJSON, charset := IsJSON(m.ContentType), charsetOf(m.ContentType)
	if isUTF8(charset) || isASCII(charset) || !isJSON && !isText(m.ContentType) {
		return m.Data, utf8.Valid(m.Data)
	}
	from := encodingOf(charset)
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
	return m.Data, isPlain(m.Data)
}

// content converts the data for use in expressions: JSON is decoded, text becomes a string, and anything else becomes base64. It goes by
// the content type, so that the result's type does not vary with the bytes. If JSON has undecodable characters, content returns both the
// data and an error. The caller needs the data to find the event's run, and then fails that run with the error.
func (m *Message) content(what string) (any, error) {
	isJSON := IsJSON(m.ContentType)
	switch {
	case m.File != nil:
		return m.File.reference(), nil
	case len(m.Data) == 0:
		return nil, nil
	case len(m.Data) > MaxData:
		return nil, TooLarge(what)
	case m.ContentType == "" && !utf8.Valid(m.Data), m.ContentType != "" && !isJSON && !isText(m.ContentType):
		return m.raw(), nil
	}
	text, readable := m.Text()
	var unreadable error
	if !readable {
		unreadable = validationError("%s is neither in UTF-8 nor in a charset that its content type %.80q names; a call takes it with output: raw", what, m.ContentType)
		if utf8.Valid(text) {
			unreadable = validationError("%s cannot be read in the charset that its content type %.80q names; a call takes it with output: raw", what, m.ContentType)
		}
	}
	if isJSON || m.ContentType == "" {
		data, err := decode(text)
		switch {
		case errors.Is(err, errTooManyValues):
			return nil, TooLarge(what)
		case err == nil || unreadable != nil:
			return data, unreadable
		case isJSON:
			return nil, validationError("%s is not JSON: %v", what, err)
		}
	}
	if unreadable != nil {
		return nil, unreadable
	}
	return string(text), nil
}

// inCharset converts an outgoing body to the charset that contentType declares. Binary data is returned unchanged.
func inCharset(contentType string, body []byte) ([]byte, error) {
	charset := charsetOf(contentType)
	switch {
	case isUTF8(charset), !utf8.Valid(body), bytes.IndexByte(body, 0) >= 0:
		return body, nil
	case IsJSON(contentType) && !strings.HasPrefix(charset, "utf-16"): // send pure ASCII, as many servers ignore JSON's charset
		return inASCII(body), nil
	case !IsJSON(contentType) && !isText(contentType):
		return body, nil
	}
	switch to := encodingOf(charset); {
	case to != nil:
		if encoded, err := to.NewEncoder().Bytes(body); err == nil {
			return encoded, nil
		}
	case utf8.RuneCount(body) == len(body): // the body is pure ASCII
		return body, nil
	case !isASCII(charset):
		return nil, expressionError("the charset %.40s is unknown: declare UTF-8", charset)
	}
	return nil, expressionError("the text has a letter that the charset %.40s lacks: declare UTF-8", charset)
}

// inASCII replaces the non-ASCII characters in JSON with \u escapes.
func inASCII(json []byte) (escaped []byte) {
	for _, letter := range string(json) {
		if letter < utf8.RuneSelf {
			escaped = append(escaped, byte(letter))
			continue
		}
		for _, unit := range utf16.AppendRune(nil, letter) {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	return escaped
}

// Content returns the data of m as a run's expressions see it. The error is an *Error.
func (m *Message) Content() (any, error) { return m.content("the data") }
