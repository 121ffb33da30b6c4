package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

func TestRefusal_StandsWhenItsStepIsRemoved(t *testing.T) {
	for _, versions := range []string{"abc ac", "bac ac", "acb ac", "abc axyc"} {
		for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
			for name, tt := range map[string]struct {
				status int
				takes  time.Duration
				pauses bool
			}{
				"before the edit":          {403, 0, false},
				"during the edit":          {403, time.Minute, false},
				"by the last attempt":      {409, time.Minute, false},
				"stored for a paused step": {403, 2 * time.Second, true},
				"stored after a last 500":  {500, 2 * time.Second, true},
			} {
				bubble(t, fmt.Sprint(versions, ", ", mode, ", ", name), func(t *testing.T) {
					w := newWayWorld(t, tt.status)
					defer w.stop()
					w.step("http://b", after(tt.takes, status(tt.status, "fraud")))
					before, edited, _ := strings.Cut(versions, " ")
					table := steps(before, egress.Policy{})
					for _, c := range table {
						c.ShortCircuit = mode
					}
					w.apply(table...)
					w.publish("c0", ev("1"))
					if time.Sleep(time.Second); tt.pauses {
						w.apply(pausing(table, "u1")...)
						time.Sleep(10 * time.Second)
					}
					w.edit(edited)
					if got, letters := w.ways(), w.allLetters(); got != "" || len(letters) != 1 || letters[0].Status != tt.status {
						t.Fatalf("the event has gone %q, and the dead letters are %+v", got, letters)
					}
					if p := w.redrive(channel.LetterChoice{}, 0); w.ways() != "" || !strings.Contains(fmt.Sprint(p.Why), "--skip-removed") {
						t.Fatalf("a plain redrive has ended with %+v", p)
					}
					w.redrive(channel.LetterChoice{SkipRemoved: true}, 0)
					if got := w.ways(); got != edited {
						t.Errorf("without its step the event has gone %q, want %q", got, edited)
					}
				})
			}
		}
	}
}

func TestRefusal_StandsWhenOnlyTheFilterOfItsBranchIsRemoved(t *testing.T) {
	for name, takes := range map[string]time.Duration{"before the edit": 0, "during the edit": time.Minute, "stored for a paused filter": 2 * time.Second} {
		bubble(t, name, func(t *testing.T) {
			w := newWayWorld(t, 403)
			defer w.stop()
			w.step("http://f0", after(takes, status(403, "fraud")))
			w.step("http://b0", accept)
			table := func(filtered ...int) []*channel.Channel { // only a filter in the middle of a chain stores its refusal
				front := steps("a", egress.Policy{})[0]
				front.ShortCircuit, front.Subscriptions[0].Reply = channel.Always, &channel.Destination{Channel: "ns/p"}
				return append(joining(1, nil, filtered...), front)
			}
			w.apply(table(0)...)
			w.publish("c0", ev("1"))
			time.Sleep(time.Second)
			w.apply(pausing(table(0), "f0")...)
			time.Sleep(10 * time.Second)
			w.apply(table()...)
			time.Sleep(5 * time.Minute)
			if p := w.redrive(channel.LetterChoice{}, 0); len(w.called("http://b0")) > 0 || !strings.Contains(fmt.Sprint(p.Why), "--skip-removed") {
				t.Fatalf("a plain redrive has ended with %+v", p)
			}
			w.redrive(channel.LetterChoice{SkipRemoved: true}, 0)
			time.Sleep(time.Minute)
			if n := len(w.called("http://b0")); n != 1 {
				t.Errorf("without its filter the branch has %d calls", n)
			}
		})
	}
}
