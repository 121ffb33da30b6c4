package engine_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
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
				Bubble(t, fmt.Sprint(versions, ", ", mode, ", ", name), func(t *testing.T) {
					w := NewEditWorld(t, tt.status)
					defer w.Stop()
					w.Step("http://b", After(tt.takes, Status(tt.status, "fraud")))
					before, edited, _ := strings.Cut(versions, " ")
					table := Steps(before, egress.Policy{})
					for _, c := range table {
						c.ShortCircuit = mode
					}
					w.Apply(table...)
					w.Publish("c0", NewEvent("1"))
					if time.Sleep(time.Second); tt.pauses {
						w.Apply(Pausing(table, "u1")...)
						time.Sleep(10 * time.Second)
					}
					w.Edit(edited)
					if got, letters := routesOf(w), w.AllLetters(); got != "" || len(letters) != 1 || letters[0].Status != tt.status {
						t.Fatalf("the event has gone %q, and the dead letters are %+v", got, letters)
					}
					if p := w.Redrive(channel.LetterChoice{}, 0); routesOf(w) != "" || !strings.Contains(fmt.Sprint(p.Why), "--skip-removed") {
						t.Fatalf("a plain redrive has ended with %+v", p)
					}
					w.Redrive(channel.LetterChoice{SkipRemoved: true}, 0)
					if got := routesOf(w); got != edited {
						t.Errorf("without its step the event has gone %q, want %q", got, edited)
					}
				})
			}
		}
	}
}

func TestRefusal_StandsWhenOnlyTheFilterOfItsBranchIsRemoved(t *testing.T) {
	for name, takes := range map[string]time.Duration{"before the edit": 0, "during the edit": time.Minute, "stored for a paused filter": 2 * time.Second} {
		Bubble(t, name, func(t *testing.T) {
			w := NewEditWorld(t, 403)
			defer w.Stop()
			w.Step("http://f0", After(takes, Status(403, "fraud")))
			w.Step("http://b0", Accept)
			// Put a step before the Parallel, because a filter's 403 is saved with the event only if the filter is not the first
			// step called.
			table := func(filtered ...int) []*channel.Channel {
				front := Steps("a", egress.Policy{})[0]
				front.ShortCircuit, front.Subscriptions[0].Reply = channel.Always, &channel.Destination{Channel: "ns/p"}
				return append(Joining(1, nil, filtered...), front)
			}
			w.Apply(table(0)...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Second)
			w.Apply(Pausing(table(0), "f0")...)
			time.Sleep(10 * time.Second)
			w.Apply(table()...)
			time.Sleep(5 * time.Minute)
			if p := w.Redrive(channel.LetterChoice{}, 0); len(w.Called("http://b0")) > 0 || !strings.Contains(fmt.Sprint(p.Why), "--skip-removed") {
				t.Fatalf("a plain redrive has ended with %+v", p)
			}
			w.Redrive(channel.LetterChoice{SkipRemoved: true}, 0)
			time.Sleep(time.Minute)
			if n := len(w.Called("http://b0")); n != 1 {
				t.Errorf("without its filter the branch has %d calls", n)
			}
		})
	}
}
