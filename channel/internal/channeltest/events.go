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

// Typed returns an event with the given type.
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

// Summary formats a joined event as one line: its subject, then each part's id, or its outcome if the part did not arrive.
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

// DelayedEvent returns an event that is due after the given delay.
func DelayedEvent(id string, later time.Duration) *event.Event {
	return NewEvent(id).With(event.Attribute{Name: "deliverat", Value: time.Now().Add(later).UTC().Format(time.RFC3339Nano)})
}

func WithOrder(id string) *event.Event {
	return NewEvent(id).With(event.Attribute{Name: "order", Value: "7"})
}

func Keyed(id, key string) *event.Event {
	return NewEvent(id).With(event.Attribute{Name: "partitionkey", Value: key})
}
