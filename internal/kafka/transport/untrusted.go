package transport

import (
	"bytes"
	"fmt"
	"io"
	"reflect"

	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/apiversions"
	"github.com/segmentio/kafka-go/protocol/findcoordinator"
	"github.com/segmentio/kafka-go/protocol/listoffsets"
	"github.com/segmentio/kafka-go/protocol/metadata"
	"github.com/segmentio/kafka-go/protocol/offsetcommit"
	"github.com/segmentio/kafka-go/protocol/offsetfetch"
	"github.com/segmentio/kafka-go/protocol/produce"
	"github.com/segmentio/kafka-go/protocol/saslauthenticate"
	"github.com/segmentio/kafka-go/protocol/saslhandshake"
)

// maxCheckedAnswer is enough for the metadata of about 80,000 partitions.
const maxCheckedAnswer = 4 << 20

// checkedAnswers has the types of the answers that sources and sinks need. kafka-go has no flexible version (KIP-482) of them.
var checkedAnswers = map[protocol.ApiKey]any{
	protocol.ApiVersions: apiversions.Response{}, protocol.SaslHandshake: saslhandshake.Response{}, protocol.SaslAuthenticate: saslauthenticate.Response{},
	protocol.Metadata: metadata.Response{}, protocol.FindCoordinator: findcoordinator.Response{}, protocol.ListOffsets: listoffsets.Response{},
	protocol.OffsetFetch: offsetfetch.Response{}, protocol.OffsetCommit: offsetcommit.Response{}, protocol.Produce: produce.Response{},
}

// readChecked reads an answer, and checks that its lengths fit into its size. kafka-go allocates whatever a length claims.
func readChecked(from io.Reader, size int, api protocol.ApiKey, version int16) (io.Reader, error) {
	if size > maxCheckedAnswer {
		return nil, fmt.Errorf("the broker's answer to %v has %d bytes: at most %d are accepted", api, size, maxCheckedAnswer)
	}
	answer := make([]byte, answerHeaderBytes+size)
	if _, err := io.ReadFull(from, answer); err != nil {
		return nil, err
	}
	if r := (decoder{b: answer[answerHeaderBytes:]}); checkedAnswers[api] == nil || !r.skip(reflect.TypeOf(checkedAnswers[api]), version) {
		return nil, fmt.Errorf("the broker's answer to %v is malformed", api)
	}
	return bytes.NewReader(answer), nil
}

// skip passes over a value as kafka-go would decode it, and reports whether all its bytes are there.
func (r *decoder) skip(t reflect.Type, version int16) bool {
	switch t.Kind() {
	case reflect.String:
		r.take(max(0, int(r.int16())))
	case reflect.Slice:
		for n := r.count(1); n > 0 && !r.bad; n-- {
			r.skip(t.Elem(), version)
		}
	case reflect.Struct:
		for field := range t.Fields() {
			var first, last int16
			if n, _ := fmt.Sscanf(field.Tag.Get("kafka"), "min=v%d,max=v%d", &first, &last); n == 2 && first <= version && version <= last {
				r.skip(field.Type, version)
			}
		}
	default:
		r.take(int(t.Size()))
	}
	return !r.bad
}
