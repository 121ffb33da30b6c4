package ingress

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
)

// inflates reports whether ingress must decompress a gzip body in order to parse it. It never does so for an event from another dispatcher,
// because that event is signed and must not change.
func (x *exchange) inflates() bool {
	return gunzip.Is(x.request.Field("Content-Encoding")) && x.request.Field(flow.ContextHeader) == "" &&
		(x.parsesInput() || event.IsStructured(x.request.Fields))
}

// parsesInput reports whether the channel belongs to a workflow that parses its input. Other workflows receive the input unchanged, and
// decompress it during the run. A batch is not an input, but holds many.
func (x *exchange) parsesInput() bool {
	return x.channel.IsWorkflow() && (!x.channel.KeepsInput || x.channel.Webhook != nil) && !x.isBatch()
}

// inflate decompresses the body if needed, and then hides the Content-Encoding header.
func (x *exchange) inflate(b *body) error {
	if !x.inflates() {
		return nil
	}
	data, err := gunzip.Bytes(b.bytes, b.maxInMemory, func(n int) error { return b.charge(int64(n)) })
	switch {
	case errors.Is(err, gunzip.ErrTooLarge):
		return refusal{status: http.StatusRequestEntityTooLarge, text: fmt.Sprintf("%v: at most %d bytes are accepted", err, b.maxInMemory)}
	case errors.Is(err, gunzip.ErrInvalid):
		return refusal{status: http.StatusBadRequest, text: err.Error()}
	case err != nil:
		return err
	}
	if len(data) <= cap(b.bytes) { // keep the pooled buffer if the data fits, so that the pool does not get a smaller buffer
		data = append(b.bytes[:0], data...)
	}
	b.bytes, x.request = data, without{x.request, "content-encoding"}
	return nil
}
