package workflow

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
)

// IsJSON reports whether a content type is JSON's.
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

// isText reports whether a content type is a text's. A charset says so of a type that we do not know, but some servers add
// one to every file.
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

// encodingOf returns nil for UTF-8, for ASCII, and for a charset that we do not know.
func encodingOf(charset string) encoding.Encoding {
	switch charset {
	case "", "us-ascii", "ascii":
		return nil
	case "iso-8859-1", "latin1": // browsers take it for Windows-1252
		return charmap.ISO8859_1
	case "utf-16": // browsers guess the order of its bytes
		return unicode.UTF16(unicode.BigEndian, unicode.ExpectBOM)
	}
	if e, err := htmlindex.Get(charset); err == nil && e != unicode.UTF8 {
		return e
	}
	return nil
}

// UTF8 returns the data in UTF-8 if it is JSON or a text in another charset, and else as it is.
func (m *Message) UTF8() []byte {
	isJSON := IsJSON(m.ContentType)
	// Many servers declare a charset and send UTF-8, which is hardly ever valid by chance. But UTF-16 and ISO 2022 often are,
	// and in JSON their control characters give them away.
	valid := utf8.Valid(m.Data)
	if isJSON && valid && bytes.IndexByte(m.Data, 0) < 0 && bytes.IndexByte(m.Data, 0x1b) < 0 {
		return m.Data
	}
	charset := charsetOf(m.ContentType)
	from := encodingOf(charset)
	if from == nil || !isJSON && !isText(m.ContentType) ||
		valid && from != charmap.ISO8859_1 && !strings.HasPrefix(charset, "utf-16") && !strings.HasPrefix(charset, "iso-2022") {
		return m.Data
	}
	text, err := from.NewDecoder().Bytes(m.Data)
	if err != nil || bytes.ContainsRune(text, utf8.RuneError) { // it stands for bytes that the charset does not have
		return m.Data
	}
	return text
}

// content returns the data as expressions see it: JSON decoded, text as a string, and all else in base64. The
// content type decides which it is, so that one server always gives the same form.
//
// JSON with unreadable letters is returned beside its error. So such an event still finds its run, and fails there.
func (m *Message) content(what string) (any, error) {
	isJSON := IsJSON(m.ContentType)
	switch {
	case len(m.Data) == 0:
		return nil, nil
	case len(m.Data) > MaxData:
		return nil, TooLarge(what)
	case m.ContentType == "" && !utf8.Valid(m.Data), m.ContentType != "" && !isJSON && !isText(m.ContentType):
		return m.raw(), nil
	}
	text := m.UTF8()
	var unreadable error
	if !utf8.Valid(text) {
		unreadable = validationError("%s is neither in UTF-8 nor in a charset that its content type %.80q names; a call takes it with output: raw", what, m.ContentType)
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

// inCharset returns a body that is to be sent, in the charset that its content type declares. A file stays as it is.
func inCharset(contentType string, body []byte) ([]byte, error) {
	charset := charsetOf(contentType)
	to := encodingOf(charset)
	switch {
	case to == nil, !utf8.Valid(body), bytes.IndexByte(body, 0) >= 0:
		return body, nil
	case IsJSON(contentType) && !strings.HasPrefix(charset, "utf-16"): // many servers ignore the charset of JSON
		return inASCII(body), nil
	case !IsJSON(contentType) && !isText(contentType):
		return body, nil
	}
	body, err := to.NewEncoder().Bytes(body)
	if err != nil {
		return nil, expressionError("the text has a letter that the charset %.40s lacks: declare UTF-8", charset)
	}
	return body, nil
}

// inASCII escapes all other letters of JSON.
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
