package event

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"
)

// fromStructured decodes the CloudEvents JSON format (v1.0.2). All attributes come from body; e supplies the transport headers.
func (e *Event) fromStructured(body []byte) (*Event, error) {
	media, _, _ := strings.Cut(e.DataContentType, ";")
	media = strings.ToLower(strings.TrimSpace(media))
	switch {
	case strings.HasPrefix(media, batchContentType):
		return nil, ErrBatch
	case media != StructuredContentType:
		return nil, invalid("content type %.64q: want %s", media, StructuredContentType)
	}
	if !utf8.Valid(body) {
		return nil, invalid("body is not in UTF-8") // RFC 8259, section 8.1
	}
	body = bytes.TrimPrefix(body, byteOrderMark) // some editors and libraries write a BOM
	out := &Event{Transport: e.Transport}
	var data, base64 json.RawMessage
	err := members(body, func(name string, value json.RawMessage) error {
		switch name {
		case "data":
			return once(&data, name, value)
		case "data_base64":
			return once(&base64, name, value)
		}
		text, present, err := attribute(name, value)
		if err != nil || !present {
			return err
		}
		if name, err = extension(name); err != nil {
			return err
		}
		if value[0] != '"' && out.required(name) == nil {
			out.addLiteral(name)
		}
		return out.set(name, text, MaxAttributes)
	})
	if err != nil {
		return nil, err
	}
	if err := out.validate(); err != nil {
		return nil, err
	}
	if err := out.checkHeader(); err != nil {
		return nil, err
	}
	if err := out.structuredData(data, base64); err != nil {
		return nil, err
	}
	return out, nil
}

var byteOrderMark = []byte("\ufeff")

// extension returns the name of a JSON member in lower case. Like the CloudEvents SDKs, it accepts capitals in extension names.
// Names defined by the specification must already be in lower case.
func extension(name string) (string, error) {
	low := strings.ToLower(name)
	if low == name {
		return name, nil
	}
	switch low {
	case "specversion", "id", "source", "type", "subject", "time", "datacontenttype", "dataschema", "schemaurl", "datacontentencoding", "data", "data_base64":
		return "", invalid("member %q: want %q", name, low)
	}
	return low, nil
}

func (e *Event) addLiteral(name string) {
	if l := e.literals(); l != "" {
		name = l + "," + name
	}
	e.uncommon().literals = name
}

// literal reports whether a is written in JSON without quotes.
func (e *Event) literal(a *Attribute) bool {
	for rest := e.literals(); rest != ""; {
		var name string
		if name, rest, _ = strings.Cut(rest, ","); name == a.Name {
			// Check that the value is still valid without quotes, since it may have been replaced after decoding.
			return a.Value != "" && a.Value[0] != '"' && json.Valid([]byte(a.Value))
		}
	}
	return false
}

func once(to *json.RawMessage, name string, value json.RawMessage) error {
	if *to != nil {
		return invalid("member %s is given twice", name)
	}
	*to = value
	return nil
}

// attribute reads a JSON value in the canonical string form of the CloudEvents
// type system. null is the same as absent.
func attribute(name string, raw json.RawMessage) (value string, present bool, err error) {
	switch c := raw[0]; {
	case c == 'n':
		return "", false, nil
	case c == '"':
		return text(raw), true, nil
	case c == '{' || c == '[':
		return "", false, invalid("attribute %.64s is a JSON object or array: want a string, a number or a boolean", name)
	default:
		return string(raw), true, nil
	}
}

func (e *Event) structuredData(data, b64 json.RawMessage) error {
	switch {
	case data == nil && isNull(b64):
		return nil
	case !isNull(data) && !isNull(b64):
		return invalid("both data and data_base64 are given")
	case !isNull(b64):
		return e.decodeBase64("data_base64", b64)
	case e.SpecVersion == "0.3" && strings.EqualFold(e.Get("datacontentencoding"), "base64"):
		e.Attributes = slices.DeleteFunc(e.Attributes, func(a Attribute) bool {
			return a.Name == "datacontentencoding"
		})
		return e.decodeBase64("data", data)
	}
	if e.DataContentType == "" {
		// The JSON format implies this content type, but binary mode needs it to be explicit.
		e.DataContentType = "application/json"
	}
	if !isJSON(e.DataContentType) {
		if isNull(data) {
			return nil // for non-JSON types, null means no data
		}
		if data[0] == '"' {
			if s := text(data); s != "" {
				e.Data = []byte(s)
			}
			return nil
		}
	}
	e.Data = data
	return nil
}

func (e *Event) decodeBase64(name string, raw json.RawMessage) error {
	if raw[0] != '"' {
		return invalid("%s: want a string", name)
	}
	b, err := base64.StdEncoding.DecodeString(text(raw))
	if err != nil {
		return invalid("%s is not base64: %w", name, err)
	}
	if len(b) > 0 {
		e.Data = b
	}
	return nil
}

// AppendStructured appends e in the JSON format. Data that does not match its content type is written in base64.
func AppendStructured(dst []byte, e *Event) []byte {
	dst = append(dst, '{')
	dst = member(dst, "specversion", e.SpecVersion)
	dst = member(append(dst, ','), "id", e.ID)
	dst = member(append(dst, ','), "source", e.Source)
	dst = member(append(dst, ','), "type", e.Type)
	if e.DataContentType != "" {
		dst = member(append(dst, ','), "datacontenttype", e.DataContentType)
	}
	for i := range e.Attributes {
		a := &e.Attributes[i]
		if e.rare != nil && e.literal(a) {
			dst = append(append(appendString(append(dst, ','), a.Name), ':'), a.Value...)
			continue
		}
		dst = member(append(dst, ','), a.Name, a.Value)
	}
	if e.Data != nil {
		dst = e.appendData(append(dst, ','))
	}
	return append(dst, '}')
}

// AppendMessage calls add for each HTTP header of e, in structured or binary mode, and returns the body. It returns nil if e's
// data is not in memory. The caller then sends the Payload itself in binary mode, or StructuredStream in structured mode.
func AppendMessage(add func(name, value string), e *Event, structured bool) []byte {
	if !structured {
		AppendHTTPHeader(add, e)
		return e.Data
	}
	add(contentType, StructuredContentType)
	for _, t := range e.Transport {
		add(t.Name, t.Value)
	}
	if e.Payload != nil {
		return nil
	}
	return AppendStructured(nil, e)
}

func (e *Event) appendData(dst []byte) []byte {
	old := e.SpecVersion == "0.3"
	switch {
	case old && e.Get("datacontentencoding") != "":
		return member(dst, "data", string(e.Data)) // already encoded by the sender
	case isJSON(e.DataContentType) && embeddable(e.Data):
		dst = append(dst, `"data":`...)
		return append(dst, bytes.TrimSpace(e.Data)...)
	case isText(e.DataContentType) && utf8.Valid(e.Data):
		return member(dst, "data", string(e.Data))
	case old:
		dst = append(dst, `"datacontentencoding":"base64","data":"`...)
	default:
		dst = append(dst, `"data_base64":"`...)
	}
	dst = base64.StdEncoding.AppendEncode(dst, e.Data)
	return append(dst, '"')
}

// embeddable reports whether data can be a JSON value within the envelope.
func embeddable(data []byte) bool { return json.Valid(data) && utf8.Valid(data) }

// isText reports whether data of this content type may be written as a JSON string, as the CloudEvents SDKs do. Data without a content
// type may not, because readers assume that such data is JSON.
func isText(contentType string) bool { return contentType != "" && !isJSON(contentType) }

func member(dst []byte, name, value string) []byte {
	return appendString(append(appendString(dst, name), ':'), value)
}
