package channeltest

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func NewEvent(id string) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: id, Source: "test", Type: "t", Data: []byte("data of " + id)}
}

// Typed is an event of a type.
func Typed(id, eventType string) *event.Event {
	e := NewEvent(id)
	e.Type = eventType
	return e
}

func OfOrder(id, typ, order string) *event.Event {
	e := NewEvent(id).With(event.Attribute{Name: "order", Value: order})
	e.Type = typ
	return e
}

type joinedPart struct {
	Name, Outcome, Reason string
	Event                 struct {
		ID     string
		Base64 []byte `json:"data_base64"`
	}
}

func PartsOf(t *testing.T, data []byte) []joinedPart {
	t.Helper()
	var whole struct{ Parts []joinedPart }
	if err := json.Unmarshal(data, &whole); err != nil {
		t.Errorf("joined event %q: %v", data, err)
	}
	return whole.Parts
}

// Summary is a joined event in a line: its subject, and the id or else the outcome of each part.
func Summary(t *testing.T, e *event.Event) string {
	t.Helper()
	text := e.Get("subject")
	for _, p := range PartsOf(t, e.Data) {
		if p.Outcome == "arrived" {
			text += " " + p.Event.ID
		} else {
			text += " " + p.Name + "=" + p.Outcome
		}
	}
	return text
}

// DelayedEvent is an event that is to be delivered so much later.
func DelayedEvent(id string, later time.Duration) *event.Event {
	return NewEvent(id).With(event.Attribute{Name: "deliverat", Value: time.Now().Add(later).UTC().Format(time.RFC3339Nano)})
}

func WithOrder(id string) *event.Event {
	return NewEvent(id).With(event.Attribute{Name: "order", Value: "7"})
}

func Keyed(id, key string) *event.Event {
	return NewEvent(id).With(event.Attribute{Name: "partitionkey", Value: key})
}
