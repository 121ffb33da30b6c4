package remover

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// table builds a channel from each line, whose form is "name [> reply | calls flow]". A leading '-' marks the channel as removed.
func table(lines ...string) *flow.Table {
	t := new(flow.Table)
	for _, line := range lines {
		words := strings.Fields(line)
		name, removed := strings.CutPrefix(words[0], "-")
		s := new(flow.Subscription)
		if len(words) > 1 && words[1] == ">" {
			s.Reply = &flow.Destination{Channel: "n/" + words[2]}
		} else if len(words) > 1 {
			s.Calls = "n/" + words[2]
		}
		t.Channels = append(t.Channels, &flow.Channel{Namespace: "n", Name: name, Draining: removed, Subscriptions: []*flow.Subscription{s}})
	}
	return t
}

func TestWhichChannelsAnEventNeeds(t *testing.T) {
	const a0, a1, a2, b0 = "a-kn-sequence-0", "a-kn-sequence-1", "a-kn-sequence-2", "b-kn-sequence-0"
	for name, tt := range map[string]struct {
		table *flow.Table
		at    string
		want  []string
	}{
		"all of a deleted flow":               {table("-"+a0+" > "+a1, "-"+a1+" > "+a2, "-"+a2, "-"+b0), a1, []string{a0, a1, a2}},
		"no position that a flow has lost":    {table(a0, "-"+a1+" > "+a2, "-"+a2), a0, []string{a0}},
		"only later lost positions":           {table(a0, "-"+a1+" > "+a2, "-"+a2), a2, []string{a2}},
		"what removed channels lead to":       {table("-x > y", "-y > x", "-z > x"), "x", []string{"x", "y"}},
		"nothing behind a channel that stays": {table("-x > y", "y > z", "-z"), "x", []string{"x"}},
		"the flow that waits for its answer":  {table("-"+a0+" calls "+b0, "-"+a1, "-"+b0), b0, []string{a0, a1, b0}},
	} {
		got := slices.Sorted(maps.Keys(FlowsOf(tt.table).Needed("n/" + tt.at)))
		if want := "n/" + strings.Join(tt.want, " n/"); strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %s", name, got, want)
		}
	}
}

func TestAFlowLivesWhileItsFirstChannelDoes(t *testing.T) {
	f := FlowsOf(table("a-kn-sequence-0", "-a-kn-sequence-1", "-a-kn-parallel-0", "-b-kn-sequence-0", "b-kn-sequence-1", "c"))
	for name, want := range map[string]bool{"a-kn-sequence-1": true, "a-kn-parallel-0": false, "b-kn-sequence-0": false, "c": false} {
		if got := f.Lives("n/" + name); got != want {
			t.Errorf("the flow of %s lives: %t, want %t", name, got, want)
		}
	}
}
