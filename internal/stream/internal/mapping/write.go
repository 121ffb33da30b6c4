package mapping

import (
	"encoding/base64"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// Write converts an event to a record with the headers of the HTTP binding. It uses binary mode unless the data is itself an event.
func Write(e *event.Event, idempotencyKey string) (r backend.Record, null bool) {
	add := func(name, value string) { r.Header = append(r.Header, backend.Header{Name: name, Value: value}) }
	r.Header = make([]backend.Header, 0, 7+len(e.Attributes)+len(e.Transport))
	r.Data = event.AppendMessage(add, e, event.StructuredOnly(e))
	if idempotencyKey != "" {
		add("Idempotency-Key", idempotencyKey)
	}
	if r.Key = e.Get(partitionKey); r.Key == e.Get(stream.BinaryKeyAttribute) {
		if key, err := base64.StdEncoding.DecodeString(r.Key); err == nil {
			r.Key = string(key)
		}
	}
	return r, len(r.Data) == 0 && e.Get(tombstone) == "true"
}
