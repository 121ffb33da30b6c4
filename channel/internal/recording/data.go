package recording

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Limits of texts from outside, in bytes.
const (
	longestLabel      = 256
	longestText       = 512
	maxAttributeBytes = 4 << 10
)

// cut makes a copy of a long text, so that the rest can be freed.
func cut(text string, maxBytes int) string {
	if len(text) > maxBytes {
		text = strings.Clone(text[:maxBytes])
	}
	return strings.ToValidUTF8(text, "")
}

// withoutQuery returns a URL as it may be kept: a query may have a key in it.
func withoutQuery(url string) string {
	url, _, _ = strings.Cut(url, "?")
	return cut(url, longestText)
}

// KeepsData reports whether the flow's owner has asked for data.
func (p *Page) KeepsData() bool { return p.kept && p.flow.data }

// Data returns a body as history keeps it; nil if it keeps none.
func (p *Page) Data(contentType string, body []byte, attributes map[string]string) *history.Data {
	if !p.KeepsData() || len(body)+len(attributes) == 0 {
		return nil
	}
	d := &history.Data{ContentType: p.masked(contentType), Body: bytes.Clone(body[:min(len(body), history.MaxData)]), Size: int64(len(body))}
	d.Body, d.Cut = p.flow.tokens.Hide(d.Body), len(d.Body) < len(body)
	size := 0
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		value := p.masked(attributes[name])
		if name == "knativeerrordest" { // this flow is a dead letter sink
			value = egress.Display(value)
		}
		if isPrivate(name) || size+len(name)+len(value) > maxAttributeBytes {
			continue
		}
		if size += len(name) + len(value); d.Attributes == nil {
			d.Attributes = map[string]string{}
		}
		d.Attributes[name] = value
	}
	return d
}

// masked returns the beginning of a text, without the tokens of the flow's URLs.
func (p *Page) masked(text string) string {
	if text = cut(text, longestText); p.flow.tokens == nil {
		return text
	}
	return string(p.flow.tokens.Hide([]byte(text)))
}

// sizeOf returns the bytes of data, which may be nil.
func sizeOf(d *history.Data) (size int) {
	if d == nil {
		return 0
	}
	for name, value := range d.Attributes {
		size += len(name) + len(value)
	}
	return size + len(d.Body)
}

// isPrivate reports whether an attribute is a signed link, with which anybody could answer a step or read a payload.
func isPrivate(name string) bool {
	return name == waits.LinkAttribute || strings.HasSuffix(name, "dataref")
}

// DataOf is Data for an event, which may be nil. Of data in the payload store it has only the size.
func (p *Page) DataOf(e *event.Event) *history.Data {
	if e == nil || !p.KeepsData() {
		return nil
	}
	attributes := map[string]string{"specversion": e.SpecVersion, "id": e.ID, "source": e.Source, "type": e.Type}
	for _, a := range e.Attributes {
		attributes[a.Name] = a.Value
	}
	d := p.Data(e.DataContentType, e.Data, attributes)
	if e.Payload != nil {
		d.Cut, d.Size = true, e.Payload.Size()
	}
	return d
}

// ErrorOf returns why an attempt has failed, or nil.
func (p *Page) ErrorOf(res *egress.Result) *history.Error {
	if res.Err == nil {
		return nil
	}
	return p.shown(errorOf(res))
}

// shown returns an error, which may be nil, without its detail unless data is kept.
func (p *Page) shown(e *history.Error) *history.Error {
	if e == nil || p.KeepsData() {
		return e
	}
	return &history.Error{Type: e.Type, Status: e.Status, Title: e.Title, Task: e.Task}
}

// problem is an error of a workflow.
type problem interface {
	error
	JSON() []byte
}

// errorOf puts all that may quote data into the Detail.
func errorOf(res *egress.Result) *history.Error {
	e := new(history.Error)
	if p, is := errors.AsType[problem](res.Err); is && json.Unmarshal(p.JSON(), e) == nil {
		return e
	}
	cause, text := letters.CauseOf(res), ""
	if res.Err != nil {
		text = res.Err.Error()
	}
	e.Type, e.Status, e.Title = string(cause), res.Status, cut(history.Reason(res.Status, text, ""), longestText)
	switch {
	case res.Status >= http.StatusMultipleChoices:
		e.Detail = cut(string(res.Body), longestText)
	case cause == flow.NotJoined:
		e.Title, e.Detail = "its parts were not joined", e.Title
	case cause == flow.OtherCause && !strings.Contains(text, egress.ErrDial.Error()): // a stored error has only its text
		if i := strings.IndexAny(e.Title, `:"`); i > 0 {
			e.Title, e.Detail = strings.TrimSpace(e.Title[:i]), e.Title
		}
	}
	return e
}
