package engine

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Another program may write a record that is not a CloudEvent. Such a record is wrapped in an event that every step refuses, even
// after a redrive, so that it becomes an ordinary dead letter.
const (
	unreadableType  = "dev.sidestep.unreadable"
	unreadableError = "recorderror"
)

func wrapUnreadable(rec *backend.Delivery, log string, why error) *event.Event {
	headers := url.Values{}
	for _, h := range rec.Header {
		// Keep only the headers that were meant as attributes. Other headers may hold credentials.
		if name := strings.ToLower(h.Name); strings.HasPrefix(name, "ce-") || strings.HasPrefix(name, "ce_") || strings.HasPrefix(name, "content-") {
			headers.Add(name, h.Value)
		}
	}
	return &event.Event{
		SpecVersion: "1.0", ID: flow.EntryAt(rec), Source: "/" + log, Type: unreadableType, DataContentType: "application/octet-stream", Data: rec.Data,
		Attributes: []event.Attribute{
			{Name: unreadableError, Value: fmt.Sprintf("%.256s", strings.ToValidUTF8(why.Error(), "?"))},
			{Name: "recordheaders", Value: fmt.Sprintf("%.2048s", headers.Encode())},
		},
	}
}

// isUnreadable reports whether e wraps a record that is not a CloudEvent, so that steps must refuse it. Once e is a dead letter the result
// is false: the dead letter sink may itself be a flow, whose steps must accept e.
func isUnreadable(e *event.Event) bool {
	return e.Type == unreadableType && e.Get("knativeerrorcode") == ""
}

func (t *task) checkReadable(*flow.Step) Outcome {
	if t.at.Leg == flow.ToStep && isUnreadable(t.at.Event) {
		return RefusedAt("", 0, errors.New("the log has a record that is no event: "+t.at.Event.Get(unreadableError)))
	}
	return Outcome{}
}
