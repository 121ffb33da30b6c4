package wire

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// ErrEvent is wrapped by the errors of ParseEvent.
var ErrEvent = errors.New("invalid event in a message")

// maxFields limits the number of headers in an encoded event: attributes, transport headers and required headers.
const maxFields = 2*event.MaxAttributes + 8

// AppendEvent encodes e so that it can precede another event's data in a body. e's data must be in memory. The encoding is the
// number of headers, each header's length-prefixed name and value, and then the data. Numbers are uvarints. The headers follow
// the CloudEvents HTTP binding.
func AppendEvent(dst []byte, e *event.Event) []byte {
	n := 0
	data := Message(func(string, string) { n++ }, e)
	dst = binary.AppendUvarint(dst, uint64(n))
	Message(func(name, value string) {
		dst = append(binary.AppendUvarint(dst, uint64(len(name))), name...)
		dst = append(binary.AppendUvarint(dst, uint64(len(value))), value...)
	}, e)
	return append(dst, data...)
}

// Message encodes e as a CloudEvents HTTP message, in binary mode unless event.StructuredOnly(e). It calls add for each header, and returns
// the body. If e's data is not in memory, the caller must stream the body itself, using event.StructuredStream in structured mode.
func Message(add func(name, value string), e *event.Event) []byte {
	return event.AppendMessage(add, e, event.StructuredOnly(e))
}

// ParseEvent decodes the output of AppendEvent. The event does not alias b.
func ParseEvent(b []byte) (*event.Event, error) {
	r := reader{b: string(b)}
	n := int(r.num(maxFields))
	var all [][2]string
	for range n {
		if r.bad {
			break
		}
		all = append(all, [2]string{r.str(MaxEntering), r.str(MaxEntering)})
	}
	if r.bad {
		return nil, fmt.Errorf("%w: malformed", ErrEvent)
	}
	e, err := event.FromHTTP(func(yield func(string, string) bool) {
		for _, f := range all {
			if !yield(f[0], f[1]) {
				return
			}
		}
	}, []byte(r.b))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrEvent, err)
	}
	return e, nil
}
