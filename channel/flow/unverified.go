package flow

import (
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// ErrOtherKey is the reason for dead-lettering an event whose Context is Unverified.
var ErrOtherKey = errors.New("its place in the flow was signed with another key: bring that key back (--key, or the Secret " +
	"sidestep-signing) and redrive it. Without the key, a redrive goes on outside of any join or outer flow")

// Unverified is a ContextHeader that the event needs, but that none of our keys can verify. Its content is not used. It is stored
// again unchanged, so that it becomes valid if the key is restored.
type Unverified struct{ header, id, source string }

// signedForHeader holds the id and source that an Unverified header was signed for, if they differ from the event's. They can
// differ because a joined event inherits the Context of its first part.
const signedForHeader = "sidestep-context-for"

// neededFields are the Context fields without which an event would be misrouted. The caller field is not listed: its loss is tolerable.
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
