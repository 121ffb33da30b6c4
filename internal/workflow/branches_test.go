package workflow

import (
	"strings"
	"testing"
	"time"
)

func TestUnrepeatableCallsRunBesideOthersUnlessDurabilityIsStart(t *testing.T) {
	t.Parallel()
	once := "{metadata: {sidestep.dev/repeatable: 'false'}, " + post("/a", ".") + "}"
	start := strings.Replace(header, "}", ", metadata: {sidestep.dev/channel: {durability: start}}}", 1)
	for text, calls := range map[string]int{
		"do: [a: " + once + "]": 1,
		"do: [a: {fork: {branches: [b: " + once + ", c: " + once + "]}}]":                                                                2,
		"use: {functions: {f: " + once + "}}\ndo: [a: {metadata: {sidestep.dev/parallel: 3}, for: {in: [1, 2, 3]}, do: [b: {call: f}]}]": 3,
	} {
		p := mustParse(t, header+text)
		r, _ := p.Start("run", Message{})
		if effects := r.Advance(time.Now).Effects; len(effects) != calls || !effects[calls-1].Once || HasUnrepeatableBranch(p.Text) != (calls > 1) {
			t.Errorf("%s: got %d calls, want %d unrepeatable ones; awaits an upgrade: %t", text, len(effects), calls, HasUnrepeatableBranch(p.Text))
		}
		if _, err := Parse([]byte(start + text)); (err != nil && strings.Contains(err.Error(), "cannot run beside others")) != (calls > 1) {
			t.Errorf("%s: with durability: start got %v", text, err)
		}
	}
}
