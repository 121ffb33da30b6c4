package ingress

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// PlainJSONType is the event type given to workflow input that is not posted as a CloudEvent.
const PlainJSONType = workflow.InputType

// RunHeader is the response header that carries the run's id when a workflow accepts a request. The id is percent-encoded if it
// contains anything but printable ASCII.
const RunHeader = "Sidestep-Run"

func (x *exchange) nameRun(id string) {
	if strings.ContainsFunc(id, func(r rune) bool { return r < ' ' || r > '~' }) {
		id = url.PathEscape(id)
	}
	if x.run = strings.Clone(id); x.waiter != nil { // clone, because id may point into the body's buffer, which is reused
		x.waiter.run = x.run
	}
}

// workflowEvent decodes a request to a workflow: a CloudEvent or plain JSON. data is nil if the body has not been read yet.
func (x *exchange) workflowEvent(data []byte) (*event.Event, error) {
	e, err := event.FromHTTP(x.request.Fields, data)
	switch {
	case errors.Is(err, event.ErrNotCloudEvent):
		return x.plainEvent(data)
	case err == nil && e.Type == flow.StoredRunType:
		return nil, fmt.Errorf("%w: the type %s is for dispatchers alone: a dead letter goes on by a redrive", event.ErrInvalid, e.Type)
	}
	return e, err
}

// plainEvent wraps a plain request in an event. The event's id names the run: it is the Idempotency-Key if given, else random.
func (x *exchange) plainEvent(data []byte) (*event.Event, error) {
	r := x.request
	if x.channel.KeepsInput {
		return x.uploadEvent(data)
	}
	// Require a JSON Content-Type from browsers, so that cross-site posts need a CORS preflight. Other clients may send any type.
	if r.Field("Origin") != "" && !workflow.IsJSON(r.Field("Content-Type")) {
		return nil, refusal{status: http.StatusUnsupportedMediaType, text: "want Content-Type: application/json, or a CloudEvent"}
	}
	return x.jsonEvent(idHeaderOf(r.Field("Idempotency-Key")), workflow.JSONType(r.Field("Content-Type")), data)
}

// simpleType matches the content types that a browser posts without a CORS preflight.
var simpleType = regexp.MustCompile(`(?i)^\s*$|text/plain|multipart/form-data|application/x-www-form-urlencoded`)

// uploadEvent wraps arbitrary data in an event, for a workflow that does not parse its input.
func (x *exchange) uploadEvent(data []byte) (*event.Event, error) {
	r := x.request
	if r.Field("Origin") != "" && simpleType.MatchString(r.Field("Content-Type")) {
		return nil, refusal{status: http.StatusUnsupportedMediaType, text: "from a browser, want the file itself with a Content-Type such as application/octet-stream"}
	}
	if coding := r.Field("Content-Encoding"); !gunzip.Is(coding) {
		if err := checkNoCoding(coding); err != nil {
			return nil, err
		}
	}
	return x.inputEvent(idHeaderOf(r.Field("Idempotency-Key")), cmp.Or(r.Field("Content-Type"), "application/octet-stream"), data)
}

func checkNoCoding(coding string) error {
	if coding != "" && !strings.EqualFold(coding, "identity") {
		return refusal{status: http.StatusUnsupportedMediaType, text: fmt.Sprintf("Content-Encoding is %.32q: want gzip, or none", coding)}
	}
	return nil
}

// jsonEvent converts a JSON body to UTF-8 and wraps it in an event. For a large body that is still unread, pass nil; it is not converted.
// The id must be escaped like a ce-id header, or be empty to get a random one.
func (x *exchange) jsonEvent(id, contentType string, data []byte) (*event.Event, error) {
	if err := checkNoCoding(x.request.Field("Content-Encoding")); err != nil {
		return nil, err
	}
	if data != nil {
		text, readable := (&workflow.Message{ContentType: contentType, Data: data}).Text()
		if !readable {
			return nil, refusal{status: http.StatusBadRequest, text: "want JSON in UTF-8, or in a known charset that the Content-Type names"}
		}
		contentType, data = "application/json", bytes.TrimPrefix(text, []byte("\ufeff")) // strip the BOM that Windows editors write
	}
	if len(data) > 0 && !json.Valid(data) {
		return nil, refusal{status: http.StatusBadRequest, text: "want JSON, or a CloudEvent: " + json.Unmarshal(data, new(any)).Error()}
	}
	return x.inputEvent(id, contentType, data)
}

func (x *exchange) inputEvent(id, contentType string, data []byte) (*event.Event, error) {
	fields := []event.Attribute{
		{Name: "ce-specversion", Value: "1.0"},
		{Name: "ce-id", Value: cmp.Or(id, rand.Text())},
		{Name: "ce-source", Value: "/" + x.channel.LogName()},
		{Name: "ce-type", Value: PlainJSONType},
		{Name: "content-type", Value: contentType},
	}
	for name, value := range x.request.Fields {
		if !strings.EqualFold(name, "content-type") {
			fields = append(fields, event.Attribute{Name: name, Value: value})
		}
	}
	return event.FromFields(fields, data)
}

// idEscapes escapes the characters that are special in a ce-id header but literal in an Idempotency-Key.
var idEscapes = strings.NewReplacer("%", "%25", `"`, "%22")

// idHeaderOf converts an Idempotency-Key, which may be quoted, to a ce-id header value.
func idHeaderOf(key string) string {
	if len(key) > 1 && key[0] == '"' && key[len(key)-1] == '"' {
		key = key[1 : len(key)-1]
	}
	return idEscapes.Replace(key)
}
