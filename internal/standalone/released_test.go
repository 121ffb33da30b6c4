package standalone

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
)

// The state files in testdata were written by earlier releases. In each, a Sequence and a subscription were removed while their
// steps were down and three events were waiting.
func TestRemovalsInStateFilesOfReleasesAreGoneOnWith(t *testing.T) {
	t.Parallel()
	const greet, last, to4 = "channel default/greet-kn-sequence-0", "channel default/greet-kn-sequence-1", "subscription default/to-4"
	for file, want := range map[string]map[string]remover.State{
		"state-0cd4b3a-draining.json": {greet: remover.Draining, last: remover.Draining, to4: remover.Draining},
		"state-09972b2-draining.json": {greet: remover.Draining, last: remover.Draining, to4: remover.Draining},
		"state-09972b2-after.json":    {greet: remover.Held, to4: remover.Held},
	} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			content, err := os.ReadFile(filepath.Join("testdata", file))
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, stateFile), content, 0o600); err != nil {
				t.Fatal(err)
			}
			s := mustOpen(t, dir)
			groups := make(map[string]string) // group names, keyed by subscription
			for _, r := range s.removals() {
				if got, known := want[r.String()]; !known || got != r.state() {
					t.Errorf("%s has state %d, want %d", r, r.state(), got)
				}
				for _, sub := range r.groups() {
					groups[sub.Name] = sub.UID
				}
			}
			if len(s.removals()) != len(want) {
				t.Errorf("%d removals, want %d", len(s.removals()), len(want))
			}

			again := s.identify(&channel.Table{Channels: []*channel.Channel{
				{Namespace: "default", Name: "greet-kn-sequence-0", Subscriptions: []*channel.Subscription{
					{UID: s.uid("Subscription", "default", "greet-kn-sequence-0"), Namespace: "default", Name: "greet-kn-sequence-0"},
				}},
				{Namespace: "default", Name: "fan", Subscriptions: []*channel.Subscription{
					{UID: s.uid("Subscription", "default", "to-4"), Namespace: "default", Name: "to-4"},
				}},
			}})
			next, err := s.plan(again, time.Now(), drainTime)
			if err != nil {
				t.Fatal(err)
			}
			s.Table = *next
			for _, name := range []string{"greet-kn-sequence-0", "to-4"} {
				served := slices.ContainsFunc(s.served(next).Channels, func(c *channel.Channel) bool { return has(c, groups[name]) })
				if groups[name] == "" || !served {
					t.Errorf("%s is named again, and its events are not delivered: group %q of %s", name, groups[name], fmt.Sprint(groups))
				}
			}
		})
	}
}
