package event

import (
	"iter"
	"strings"
	"unsafe"
)

// FromHTTP decodes a message in binary or structured mode. Header names are case-insensitive. The Event copies the header
// strings, but takes ownership of body, which becomes its Data in binary mode. Possible errors are ErrNotCloudEvent, ErrBatch,
// ErrInvalid, ErrAttributes and ErrEncoding.
func FromHTTP(header iter.Seq2[string, string], body []byte) (*Event, error) {
	d := newDecoder()
	// Call the iterator directly: a range loop with an early exit would allocate its state on the heap.
	if header(d.push); d.err != nil {
		return nil, d.err
	}
	return d.event(body)
}

// FromFields is like FromHTTP but takes the header as a slice, which avoids the cost of an iterator.
func FromFields(header []Attribute, body []byte) (*Event, error) {
	d := newDecoder()
	for i := range header {
		if err := d.take(header[i].Name, header[i].Value); err != nil {
			return nil, err
		}
	}
	return d.event(body)
}

// decoder holds an Event being decoded and a buffer for its strings, so that a typical event needs a single allocation.
type decoder struct {
	e      Event
	buf    []byte
	inline [247]byte // buf's first backing array
	long   bool      // the strings did not fit in the inline array
	low    [48]byte  // scratch: a header's name in lower case
	err    error
}

func newDecoder() *decoder {
	d := new(decoder)
	d.buf = d.inline[:0]
	return d
}

// event finishes decoding, after all headers have been passed to d.take.
func (d *decoder) event(body []byte) (*Event, error) {
	e := &d.e
	if len(e.Transport) > 0 {
		e.dropLostState()
	}
	if hasMediaType(e.DataContentType, structuredPrefix) {
		if e.ContentEncoding() != "" {
			return nil, ErrEncoding
		}
		e, err := e.fromStructured(body)
		if err == nil {
			err = e.schedule()
		}
		return e, err
	}
	if e.SpecVersion == "" && !e.named() {
		return nil, ErrNotCloudEvent
	}
	if err := e.validate(); err != nil {
		return nil, err
	}
	if err := e.schedule(); err != nil {
		return nil, err
	}
	if d.long {
		if err := e.checkHeader(); err != nil {
			return nil, err
		}
	}
	if len(body) > 0 {
		e.Data = body
	}
	return e, nil
}

// IsStructured reports whether a message is in structured mode, by its header.
func IsStructured(header iter.Seq2[string, string]) bool {
	for name, value := range header {
		if strings.EqualFold(name, contentType) {
			return hasMediaType(value, structuredPrefix)
		}
	}
	return false
}

// named reports whether id, source, type or an optional attribute is set. It distinguishes an event that lacks its specversion
// from a message that is no CloudEvent at all.
func (e *Event) named() bool {
	return e.ID != "" || e.Source != "" || e.Type != "" || len(e.Attributes) > 0
}

func (d *decoder) push(name, value string) bool {
	d.err = d.take(name, value)
	return d.err == nil
}

// begins is the set of first letters of event headers. It lets the decoder skip most other headers quickly.
var begins = [256]bool{'c': true, 't': true, 'b': true, 'x': true, 'k': true}

// take processes one header.
func (d *decoder) take(name, value string) error {
	if name == "" || !begins[name[0]|0x20] {
		return nil
	}
	e := &d.e
	low := lower(d.low[:0], name)
	key := unsafe.String(unsafe.SliceData(low), len(low)) // valid during this call only
	switch {
	case key == contentType:
		e.DataContentType = d.add(value)
	case key == contentEncoding:
		return e.encode(d.add(value))
	case strings.HasPrefix(key, prefix):
		attribute := key[len(prefix):]
		if attribute == "datacontenttype" {
			return nil // ignore ce-datacontenttype: binary mode uses the Content-Type header instead
		}
		if attribute = required(attribute); attribute == "" {
			attribute = d.add(key[len(prefix):])
		}
		return e.set(attribute, unescape(d.add(value)), MaxAttributes)
	case transport(key, value):
		if len(e.Transport) >= MaxAttributes {
			return invalid("more than %d transport headers", MaxAttributes)
		}
		e.Transport = append(e.Transport, Attribute{d.add(key), d.add(value)})
	}
	return nil
}

// StructuredOnly reports whether e cannot be sent in binary mode because its data is itself a CloudEvent. Receivers detect the
// mode from Content-Type, and would mistake the inner event for the message.
func StructuredOnly(e *Event) bool { return hasMediaType(e.DataContentType, structuredPrefix) }

// AppendHTTPHeader adds e's headers in binary mode: attributes, Content-Type,
// Content-Encoding and the transport headers, with names in lower case. Names of transport headers
// may repeat.
func AppendHTTPHeader(add func(name, value string), e *Event) {
	add("ce-specversion", e.SpecVersion)
	add("ce-id", escape(e.ID))
	add("ce-source", escape(e.Source))
	add("ce-type", escape(e.Type))
	if e.DataContentType != "" {
		add(contentType, e.DataContentType)
	}
	for i := range e.Attributes {
		add(header(e.Attributes[i].Name), escape(e.Attributes[i].Value))
	}
	for i := range e.Transport {
		add(e.Transport[i].Name, e.Transport[i].Value)
	}
	if e.rare != nil {
		e.addEncoding(add)
	}
}

func (e *Event) addEncoding(add func(name, value string)) {
	if e.rare.encoding != "" {
		add(contentEncoding, e.rare.encoding)
	}
}

// add copies s into the buffer. A full buffer is replaced by a new one, and stays alive as long as earlier strings point into it.
func (d *decoder) add(s string) string {
	if len(s) == 0 {
		return ""
	}
	if cap(d.buf)-len(d.buf) < len(s) {
		d.buf = make([]byte, 0, max(len(d.inline), len(s)))
		d.long = true
	}
	i := len(d.buf)
	d.buf = append(d.buf, s...)
	return unsafe.String(&d.buf[i], len(s))
}

func lower(dst []byte, s string) []byte {
	for i := range len(s) {
		c := s[i]
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// hasMediaType reports whether a Content-Type value begins with mediaType, ignoring case.
func hasMediaType(value, mediaType string) bool {
	return len(value) >= len(mediaType) && strings.EqualFold(value[:len(mediaType)], mediaType)
}
