package event_test

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestAnAnswerTakesTheContextButNotTheEncoding(t *testing.T) {
	decode := func(encoding string) *event.Event {
		header := []event.Attribute{{Name: "ce-specversion", Value: "1.0"}, {Name: "ce-id", Value: "1"}, {Name: "ce-source", Value: "/"}, {Name: "ce-type", Value: "t"}}
		if encoding != "" {
			header = append(header, event.Attribute{Name: "content-encoding", Value: encoding})
		}
		e, err := event.FromFields(header, []byte("data"))
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	for _, c := range []struct{ sent, answer string }{{"", ""}, {"gzip", ""}, {"", "gzip"}, {"gzip", "br"}} {
		sent, answer := decode(c.sent).WithContext("run"), decode(c.answer)
		answer.TakeContextOf(sent)
		got := answer.WithContextOf(sent)
		if got.Context() != "run" || got.ContentEncoding() != c.answer || sent.ContentEncoding() != c.sent {
			t.Errorf("%+v: the answer has the context %v and the encoding %q", c, got.Context(), got.ContentEncoding())
		}
		if c.sent+c.answer == "" && got != answer {
			t.Error("a plain answer was copied")
		}
	}
}
