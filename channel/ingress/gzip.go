package ingress

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
)

// inflates reports whether the request brings a workflow an input in gzip. Other flows pass data on as it is, and an event of
// another dispatcher stays as that has signed it. An input of any size is inflated by its run.
func (x *exchange) inflates() bool {
	return x.channel.IsWorkflow() && gunzip.Is(x.request.Field("Content-Encoding")) && x.request.Field(flow.ContextHeader) == "" &&
		(!x.channel.KeepsInput || x.channel.Webhook != nil)
}

// inflate makes such a request look as if it had come uncompressed.
func (x *exchange) inflate(b *body) error {
	if !x.inflates() {
		return nil
	}
	data, err := gunzip.Bytes(b.bytes, b.most, func(n int) error { return b.charge(int64(n)) })
	switch {
	case errors.Is(err, gunzip.ErrTooLarge):
		return refusal{status: http.StatusRequestEntityTooLarge, text: fmt.Sprintf("%v: at most %d bytes are accepted", err, b.most)}
	case errors.Is(err, gunzip.ErrInvalid):
		return refusal{status: http.StatusBadRequest, text: err.Error()}
	case err != nil:
		return err
	}
	if len(data) <= cap(b.bytes) { // the buffer is reused, and must not shrink
		data = append(b.bytes[:0], data...)
	}
	b.bytes, x.request = data, without{x.request, "content-encoding"}
	return nil
}
