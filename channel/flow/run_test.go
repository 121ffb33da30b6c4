package flow

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func FuzzRunSurvivesItsHeader(f *testing.F) {
	f.Add("https://shop.example/a?b=c+d", "order 1;2", uint8(0))
	f.Add(" %41\r\n", "हाँ\xff", uint8(3))
	f.Fuzz(func(t *testing.T, source, id string, round uint8) {
		want := NewRun(&event.Event{Source: source, ID: id}, "entry")
		want.Round, want.LastWait, want.Way = int(round), "0123abcd", Way{Began: StepsAt("a", "b"), Follows: StepsAt("b")}
		want.Redrives = int(round)
		header := want.encode()
		if got, ok := parseRun(header + ";of a later release"); !ok || got != want {
			t.Errorf("%q is read as %+v, want %+v", header, got, want)
		}
		if strings.ContainsFunc(header, func(r rune) bool { return r <= ' ' || r > '~' }) || len(runHeader)+len(header)+4 > want.size() {
			t.Errorf("%q is no header of up to %d bytes", header, want.size())
		}
	})
}
