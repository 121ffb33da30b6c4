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

// Size limits for externally supplied strings, in bytes.
const (
	maxLabelBytes     = 256
	maxTextBytes      = 512
	maxAttributeBytes = 4 << 10
)

// cut truncates text to maxBytes of valid UTF-8. It copies the prefix so that the original can be garbage collected.
func cut(text string, maxBytes int) string {
	return strings.ToValidUTF8(strings.Clone(text[:min(len(text), maxBytes)]), "")
}

// withoutQuery strips the query from a URL before it is recorded, because a query may contain an API key.
func withoutQuery(url string) string {
	url, _, _ = strings.Cut(url, "?")
	return cut(url, maxTextBytes)
}

// KeepsData reports whether the flow is configured to record event data in history.
func (p *Page) KeepsData() bool { return p.kept && p.flow.data }

// Data returns a truncated and masked copy of a body for history, or nil if no data is recorded.
func (p *Page) Data(contentType string, body []byte, attributes map[string]string) *history.Data {
	if !p.KeepsData() || len(body)+len(attributes) == 0 {
		return nil
	}
	d := &history.Data{ContentType: p.masked(contentType), Body: bytes.Clone(body[:min(len(body), history.MaxData)]), Size: int64(len(body))}
	d.Body, d.Cut = p.flow.tokens.Hide(d.Body), len(d.Body) < len(body)
	size := 0
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		value := p.masked(attributes[name])
		if name == "knativeerrordest" { // this attribute of a dead letter holds a URL, so hide any secrets in it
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

// masked truncates text and hides any secret tokens from the flow's URLs.
func (p *Page) masked(text string) string {
	if text = cut(text, maxTextBytes); p.flow.tokens == nil {
		return text
	}
	return string(p.flow.tokens.Hide([]byte(text)))
}

// sizeOf returns the size of d in bytes. d may be nil.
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

// DataOf is like Data for an event, which may be nil. If the data is in the payload store, only its size is recorded.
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

// ErrorOf returns the error of a failed attempt, or nil if the attempt succeeded.
func (p *Page) ErrorOf(res *egress.Result) *history.Error {
	if res.Err == nil {
		return nil
	}
	return p.shown(errorOf(res))
}

// shown strips the Detail from e unless the flow records event data. e may be nil.
func (p *Page) shown(e *history.Error) *history.Error {
	if e == nil || p.KeepsData() {
		return e
	}
	return &history.Error{Type: e.Type, Status: e.Status, Title: e.Title, Task: e.Task}
}

// problem is an error raised by a workflow.
type problem interface {
	error
	JSON() []byte
}

// errorOf converts a failed result to a history.Error. Any text that might quote event data goes into Detail.
func errorOf(res *egress.Result) *history.Error {
	e := new(history.Error)
	if p, is := errors.AsType[problem](res.Err); is && json.Unmarshal(p.JSON(), e) == nil {
		return e
	}
	cause, text := letters.CauseOf(res), ""
	if res.Err != nil {
		text = res.Err.Error()
	}
	e.Type, e.Status, e.Title = string(cause), res.Status, cut(history.Reason(res.Status, text, ""), maxTextBytes)
	switch {
	case res.Status >= http.StatusMultipleChoices:
		e.Detail = cut(string(res.Body), maxTextBytes)
	case cause == flow.NotJoined:
		e.Title, e.Detail = "its parts were not joined", e.Title
	// The error text may quote event data, so keep only its first words in Title and put the full text in Detail. Dial errors are safe and
	// stay whole. Match them by text, because errors.Is fails on an error read back from storage.
	case cause == flow.OtherCause && !strings.Contains(text, egress.ErrDial.Error()):
		if i := strings.IndexAny(e.Title, `:"`); i > 0 {
			e.Title, e.Detail = strings.TrimSpace(e.Title[:i]), e.Title
		}
	}
	return e
}
