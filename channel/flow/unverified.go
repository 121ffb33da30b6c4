package flow

import (
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// ErrOtherKey is the reason for dead-lettering an event whose context header was not signed with any of our keys.
var ErrOtherKey = errors.New("its place in the flow was signed with another key: bring that key back (--key, or the Secret " +
	"sidestep-signing) and redrive it. Without the key, a redrive goes on outside of any join or outer flow")

// Unverified preserves a context header whose signature matches none of our keys. We cannot trust it, but the event cannot be routed
// without it. So it is stored unchanged, and works again if the key is restored.
type Unverified struct{ header, id, source string }

// A context header's signature covers the event's id and source. When a join merges events, the result inherits the first event's header.
// If we could not verify that header, signedForHeader saves the first event's id and source, so that we can verify it later.
const signedForHeader = "sidestep-context-for"

// neededFields are the context header's fields without which an event cannot be routed. If the signature check fails, a header with any of
// them is kept as Unverified. Any other header is dropped, even if that leaves a waiting client without its answer.
var neededFields = []string{"joins", "returns", "origin", "replies"}

// RecordedContext reads the Context from r, whose decoded event is e. An error explains why the Context was dropped.
func (s *Signer) RecordedContext(r *backend.Record, e *event.Event) (Context, error) {
	header := HeaderValue(r, ContextHeader)
	if header == "" {
		return Context{}, nil
	}
	if query := HeaderValue(r, signedForHeader); query != "" {
		other, _ := url.ParseQuery(query) // a malformed value fails the signature check below
		e = &event.Event{ID: other.Get("id"), Source: other.Get("source")}
	}
	c, err := s.ParseContext(header, e, InRecord)
	if err == nil {
		return c, nil
	}
	text, _, _ := strings.Cut(header, ";")
	if fields, _ := url.ParseQuery(text); slices.ContainsFunc(neededFields, fields.Has) {
		return Context{Unverified: &Unverified{header, e.ID, e.Source}}, nil
	}
	return Context{}, err
}

func (u *Unverified) appendTo(headers []backend.Header, e *event.Event) []backend.Header {
	if u.id != e.ID || u.source != e.Source {
		headers = append(headers, backend.Header{Name: signedForHeader, Value: url.Values{"id": {u.id}, "source": {u.source}}.Encode()})
	}
	return append(headers, backend.Header{Name: ContextHeader, Value: u.header})
}
