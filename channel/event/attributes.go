package event

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// Content types of CloudEvents over HTTP, v1.0.2, section 3.
const (
	StructuredContentType = "application/cloudevents+json"
	batchContentType      = "application/cloudevents-batch"
	structuredPrefix      = "application/cloudevents"
)

// MaxAttributes limits the number of optional and extension attributes of an event received over HTTP. The same limit applies to
// its transport headers.
const MaxAttributes = 128

// maxRecordAttributes limits the attributes of an event read from the log. It exceeds MaxAttributes because Sidestep adds
// attributes after accepting an event, for example to a dead letter.
const maxRecordAttributes = MaxAttributes + 32

// MaxHeader limits the total bytes of the attributes and transport headers of an event received over HTTP. They are measured as
// HTTP headers even if they arrived in JSON, because the event may be forwarded in binary mode.
const MaxHeader = 24 << 10

// HeaderRoom is how many bytes a reader must allow for the HTTP header of an event: MaxHeader plus a margin for other fields.
const HeaderRoom = 32 << 10

const (
	contentType     = "content-type"
	contentEncoding = "content-encoding"
	prefix          = "ce-"
)

// header returns the binary-mode header name for an attribute. It does not allocate for common attributes.
func header(attribute string) string {
	switch attribute {
	case "subject":
		return "ce-subject"
	case "time":
		return "ce-time"
	case "dataref":
		return "ce-dataref"
	case "dataschema":
		return "ce-dataschema"
	case "schemaurl":
		return "ce-schemaurl"
	case "partitionkey":
		return "ce-partitionkey"
	case "traceparent":
		return "ce-traceparent"
	case "tracestate":
		return "ce-tracestate"
	case "sequence":
		return "ce-sequence"
	case "knativeerrordest":
		return "ce-knativeerrordest"
	case "knativeerrorcode":
		return "ce-knativeerrorcode"
	case "knativeerrordata":
		return "ce-knativeerrordata"
	}
	return prefix + attribute
}

// transport reports whether a header is forwarded along with the event. Like Knative's own channels, we forward tracing headers
// and headers that begin with "knative-". name is in lower case. Headers that are not valid in HTTP are dropped.
func transport(name, value string) bool {
	switch name {
	case "traceparent", "tracestate", "baggage", "x-request-id":
	default:
		if !strings.HasPrefix(name, "knative-") && !strings.HasPrefix(name, "x-b3-") || !token(name) {
			return false
		}
	}
	return fieldValue(value)
}

// encode records a Content-Encoding. Multiple encodings are listed in the order in which they were applied.
func (e *Event) encode(value string) error {
	switch {
	case value == "" || strings.EqualFold(value, "identity"):
		return nil
	case !mediaType(value):
		return invalid("Content-Encoding %.64q: want printable ASCII", value)
	case e.ContentEncoding() != "":
		value = e.ContentEncoding() + ", " + value
	}
	e.uncommon().encoding = value
	return nil
}

// set adds an attribute. name must be in lower case and value already decoded. limit is the maximum number of attributes.
func (e *Event) set(name, value string, limit int) error {
	if !utf8.ValidString(value) {
		return invalid("attribute %.32q is not in UTF-8", name)
	}
	if field := e.required(name); field != nil {
		return setRequired(field, name, value)
	}
	if err := ValidName(name); err != nil {
		return err
	}
	for i := range e.Attributes {
		if e.Attributes[i].Name == name {
			return invalid("attribute %s is given twice", name)
		}
	}
	if len(e.Attributes) >= limit {
		return invalid("more than %d attributes", limit)
	}
	if e.Attributes == nil {
		e.Attributes = make([]Attribute, 0, 4)
	}
	e.Attributes = append(e.Attributes, Attribute{name, value})
	return nil
}

func setRequired(field *string, name, value string) error {
	switch {
	case *field != "":
		return invalid("attribute %s is given twice", name)
	case value == "" && name == "datacontenttype":
		return nil // an empty content type counts as absent
	case value == "":
		return invalid("attribute %s is missing or empty", name)
	}
	*field = value
	return nil
}

func (e *Event) required(name string) *string {
	switch name {
	case "specversion":
		return &e.SpecVersion
	case "id":
		return &e.ID
	case "source":
		return &e.Source
	case "type":
		return &e.Type
	case "datacontenttype":
		return &e.DataContentType
	}
	return nil
}

// required returns name if it is a required CloudEvents attribute, or else "". It returns a constant, so that the caller need not allocate
// a copy.
func required(name string) string {
	switch name {
	case "specversion":
		return "specversion"
	case "id":
		return "id"
	case "source":
		return "source"
	case "type":
		return "type"
	}
	return ""
}

// ValidName checks an attribute name against CloudEvents 1.0.2, "Attribute naming convention". It allows up to 128 characters,
// rather than the recommended 20.
func ValidName(name string) error {
	const longest = 128
	if name == "" || len(name) > longest {
		return invalid("attribute name %.32q has %d characters: want 1 to %d", name, len(name), longest)
	}
	if name == "data" {
		return invalid("attribute name %q is reserved", name)
	}
	for i := range len(name) {
		if c := name[i]; (c < 'a' || c > 'z') && (c < '0' || c > '9') {
			return invalid("attribute name %q: want lower-case letters a-z and digits only", name)
		}
	}
	return nil
}

// validate checks the event once all attributes are set.
func (e *Event) validate() error {
	switch e.SpecVersion {
	case "1.0", "0.3":
	case "":
		return invalid("attribute specversion is missing or empty: want 1.0 or 0.3")
	default:
		return invalid("specversion %.32q: want 1.0 or 0.3", e.SpecVersion)
	}
	switch {
	case e.ID == "":
		return invalid("attribute id is missing or empty")
	case e.Source == "":
		return invalid("attribute source is missing or empty")
	case e.Type == "":
		return invalid("attribute type is missing or empty")
	}
	if !mediaType(e.DataContentType) {
		return invalid("attribute datacontenttype %.64q: want a media type in printable ASCII", e.DataContentType)
	}
	return e.checkTime()
}

func (e *Event) checkTime() error {
	for i := range e.Attributes {
		a := &e.Attributes[i]
		if a.Name != "time" || a.Value == "" {
			continue
		}
		t, ok := timestamp(a.Value)
		if !ok {
			return invalid("attribute time %.64q: want a timestamp as in RFC 3339, such as 2026-01-02T03:04:05Z", a.Value)
		}
		a.Value = t
	}
	return nil
}

// timestamp reports whether t is a valid RFC 3339 timestamp (section 5.6), leap seconds included. It returns t in upper case,
// because many parsers, Go's among them, reject the lower-case "t" and "z" that the RFC allows.
func timestamp(t string) (string, bool) {
	if _, err := time.Parse(time.RFC3339Nano, t); err == nil {
		return t, true
	}
	t = strings.ToUpper(t)
	plain := t
	const seconds = len("2026-01-02T03:04:")
	if len(t) > seconds+2 && t[seconds:seconds+2] == "60" {
		plain = t[:seconds] + "59" + t[seconds+2:]
	}
	_, err := time.Parse(time.RFC3339Nano, plain)
	return t, err == nil
}

// checkHeader returns an error if e's HTTP headers would exceed MaxHeader. The knativeerror attributes of a dead letter do not count.
// Otherwise adding them could push an event that we have already accepted over the limit.
func (e *Event) checkHeader() error {
	const grown = 3 // escaping makes a value at most three times as long
	n := len(e.ID) + len(e.Source) + len(e.Type) + len(e.DataContentType)
	for _, all := range [2][]Attribute{e.Attributes, e.Transport} {
		for i := range all {
			n += len(all[i].Name) + len(all[i].Value)
		}
	}
	if grown*n < MaxHeader/2 {
		return nil // far below the limit, so skip the exact count
	}
	n = 0
	AppendHTTPHeader(func(name, value string) {
		if !strings.HasPrefix(name, "ce-knativeerror") || len(value) > maxErrorValue {
			n += len(name) + len(value) + len(": \r\n")
		}
	}, e)
	if n > MaxHeader {
		return fmt.Errorf("%w: they take %d bytes as HTTP headers, at most %d are accepted", ErrAttributes, n, MaxHeader)
	}
	return nil
}

// maxErrorValue is roughly the longest value of a dead letter's knativeerror extensions.
const maxErrorValue = 2 << 10

// mediaType reports whether the content type s can be sent as an HTTP header value. The check is needed because a content type
// read from a JSON body can contain any character. Unknown media types pass.
func mediaType(s string) bool {
	for i := range len(s) {
		if s[i] >= 0x7f {
			return false
		}
	}
	return fieldValue(s)
}

// fieldValue reports whether HTTP carries s unchanged as the value of a header
// (RFC 9110, section 5.5).
func fieldValue(s string) bool {
	for i := range len(s) {
		if c := s[i]; c == 0x7f || (c < ' ' && c != '\t') {
			return false
		}
	}
	return strings.Trim(s, " \t") == s
}

// token reports whether s can be the name of a header (RFC 9110, section 5.6.2).
// s is in lower case.
func token(s string) bool {
	for i := range len(s) {
		c := s[i]
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && strings.IndexByte("!#$%&'*+-.^_`|~", c) < 0 {
			return false
		}
	}
	return s != ""
}
