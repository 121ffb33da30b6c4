package requests

import (
	"bytes"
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

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// IsJSON reports whether ContentType is a JSON media type.
func IsJSON(contentType string) bool {
	mediaType := MediaTypeOf(contentType)
	return strings.HasSuffix(mediaType, "/json") || strings.HasSuffix(mediaType, "+json")
}

func MediaTypeOf(contentType string) string {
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

// IsText reports whether ContentType denotes text. An unknown type counts as text if it has a charset. A known binary type never
// counts as text, because some servers add a charset to every file.
func IsText(contentType string) bool {
	mediaType, charset := MediaTypeOf(contentType), CharsetOf(contentType)
	return textType.MatchString(mediaType) || charset != "" && charset != "binary" && !fileType.MatchString(mediaType)
}

func CharsetOf(contentType string) string {
	if strings.Contains(contentType, ";") {
		if found := charsetParameter.FindStringSubmatch(contentType); found != nil {
			return strings.ToLower(found[1])
		}
	}
	return ""
}

// IsUTF8 reports whether charset is a name for UTF-8 or leaves the encoding unspecified.
func IsUTF8(charset string) bool {
	return charset == "" || charset == "binary" || strings.HasPrefix(charset, "utf8") || charset == "utf_8" || strings.HasSuffix(charset, "utf-8")
}

func IsASCII(charset string) bool { return charset == "us-ascii" || charset == "ascii" }

// IsPlain reports whether data reads the same in nearly every charset: it is ASCII without NUL (UTF-16) or ESC (ISO 2022) bytes.
func IsPlain(data []byte) bool {
	return !slices.ContainsFunc(data, func(b byte) bool { return b >= utf8.RuneSelf || b == 0 || b == 0x1b })
}

// EncodingOf returns the encoding for charset, or nil if charset is ASCII or unknown.
func EncodingOf(charset string) encoding.Encoding {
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

// InCharset converts an outgoing body to the charset that ContentType declares. Binary data is returned unchanged.
func InCharset(contentType string, body []byte) ([]byte, error) {
	charset := CharsetOf(contentType)
	switch {
	case IsUTF8(charset), !utf8.Valid(body), bytes.IndexByte(body, 0) >= 0:
		return body, nil
	case IsJSON(contentType) && !strings.HasPrefix(charset, "utf-16"): // send pure ASCII, as many servers ignore JSON's charset
		return InASCII(body), nil
	case !IsJSON(contentType) && !IsText(contentType):
		return body, nil
	}
	switch to := EncodingOf(charset); {
	case to != nil:
		if encoded, err := to.NewEncoder().Bytes(body); err == nil {
			return encoded, nil
		}
	case utf8.RuneCount(body) == len(body): // the body is pure ASCII
		return body, nil
	case !IsASCII(charset):
		return nil, faults.ExpressionError("the charset %.40s is unknown: declare UTF-8", charset)
	}
	return nil, faults.ExpressionError("the text has a letter that the charset %.40s lacks: declare UTF-8", charset)
}

// InASCII replaces the non-ASCII characters in JSON with \u escapes.
func InASCII(json []byte) (escaped []byte) {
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
