package channel_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

// editRetaining is edit for a Sequence that retains at each step. Positions that it has lost leave after a minute.
func (w wayWorld) editRetaining(letters string, paused bool) {
	table := steps(letters, egress.Policy{Retry: 100, Delay: time.Hour, Backoff: egress.Linear})
	table[len(table)-1].Subscriptions[0].Reply, table[0].Subscriptions[0].Paused = toURL("end"), paused
	for _, c := range table {
		c.Retain = 24 * time.Hour
	}
	v := w.d.Hold()
	former := v.Table().Channels
	v.Release()
	draining := slices.Clone(table)
	for _, c := range former[min(len(table), len(former)):] {
		lost := *c
		lost.Draining, draining = true, append(draining, &lost)
	}
	w.apply(draining...)
	time.Sleep(time.Minute)
	w.apply(table...)
}

func TestAReplayAfterAnEditSendsEachEventOnceFromTheNamedStep(t *testing.T) {
	const delivered, retries, paused = "delivered", "retries at b", "not called yet"
	for _, tt := range []struct{ before, after, state, step, want string }{
		{"abc", "bc", retries, "", "bc"},
		{"abc", "bc", retries, "b", "abc"},
		{"abc", "c", retries, "", "c"},
		{"bc", "c", retries, "", "c"},
		{"bc", "xbc", retries, "", "xbc"},
		{"bc", "xbc", retries, "b", "bc"},
		{"abc", "bc", paused, "", "bc"},
		{"bc", "xbc", paused, "", "xbc"},
		{"ab", "xab", delivered, "", "xab"},
		{"ab", "xab", delivered, "a", "ab"},
		{"ab", "xab", delivered, "x", ""},
		{"abc", "bc", delivered, "", "bc"},
		{"abcd", "bcd", delivered, "c", "abcd"},
		{"abc", "bc", delivered, "c", "abc"}, // its position is gone
		{"abc", "c", delivered, "c", "abc"},
		{"abc", "c", delivered, "", "c"},
		{"abc", "ab", delivered, "a", "ab"},
		{"abc", "cba", delivered, "", "cba"},
	} {
		bubble(t, strings.Join([]string{tt.before, "to", tt.after, tt.state, "from", tt.step}, " "), func(t *testing.T) {
			w := newWayWorld(t, 500)
			defer w.stop()
			if tt.state != retries {
				w.heal("b")
			}
			w.editRetaining(tt.before, tt.state == paused)
			w.publish("c0", ev("1"))
			time.Sleep(time.Second)
			w.heal("b")
			w.editRetaining(tt.after, false)
			time.Sleep(time.Hour)
			first := w.ways()
			c := channel.ReplayChoice{Entered: tt.step == "", Of: func(_ string, s *channel.Subscription) bool {
				return s.Part.Number == strings.Index(tt.after, tt.step)
			}}
			shown, p := w.delivered(c).Events, w.replay(c, nil, 0)
			got := strings.TrimSpace(strings.TrimPrefix(w.ways(), first))
			if n := int64(min(1, len(tt.want))); got != tt.want || shown != n || p.Done != n {
				t.Errorf("%d shown and %d sent, which have gone %q, want %q", shown, p.Done, got, tt.want)
			}
		})
	}
}

func TestMoveRetained_KeepsThePayloadForAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		ways := wayWorld{w.world}
		ways.heal("a")
		w.step("http://b", accept)
		ways.editRetaining("ab", false)
		w.publish("c0", w.large("1", make([]byte, 1<<20)))
		w.sleep(time.Minute)
		names, _ := w.store.Connect().SideLogs(t.Context())
		at := slices.IndexFunc(names, func(name string) bool { return letters.RetainsFor(name, channel.Group{Log: "ns/c1", UID: "u1"}) })
		if err := letters.MoveRetained(t.Context(), w.backend, w.room, names[at], 1, channel.Group{Log: "ns/c0", UID: "u0"}); err != nil {
			t.Fatal(err)
		}
		w.replay(channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.Part.Number == 1 }}, nil, 0)
		w.sleep(time.Minute)
		w.wantCalls("http://b", 2)
	})
}

func TestAReplayAfterAnEditReachesEachBranchOnce(t *testing.T) {
	for _, tt := range [][2]string{{"abx", "bx"}, {"ab", "xab"}, {"abx", "xba"}, {"abx", "x"}, {"ab", "ax"}} {
		bubble(t, tt[0]+" to "+tt[1], func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://reply", accept)
			for _, name := range []string{"a", "b", "x"} {
				w.step("http://"+name, answerAs(name))
			}
			apply := func(letters string) {
				table := letteredJoin(letters)
				table[0].Retain = time.Hour
				w.apply(table...)
			}
			apply(tt[0])
			w.publish("p", ev("1"))
			w.sleep(time.Minute)
			apply(tt[1])
			w.replay(channel.ReplayChoice{Entered: true}, nil, 0)
			w.sleep(time.Minute)
			for _, name := range []string{"a", "b", "x"} {
				w.wantCalls("http://"+name, strings.Count(tt[0]+tt[1], name))
			}
			w.wantCalls("http://reply", 2)
		})
	}
}
