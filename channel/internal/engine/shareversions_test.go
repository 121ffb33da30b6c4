package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// Each history is a list of actions. "ab" applies a flow with these steps, and "old:ab" does so without sharing the version, like
// an older release. "|" starts a new process without state, and "!" stores an event for step x of the version axb.
func TestShareVersions_OnlyEventsOfANewerVersionWait(t *testing.T) {
	for name, tt := range map[string]struct{ history, calls string }{
		"the files are late":               {"ab axb | ab !", ""},
		"a new process has brought it":     {"ab | axb | ab !", ""},
		"nobody has noted it yet":          {"ab !", ""},
		"the edit arrives":                 {"ab axb | ab ! axb", "xb"},
		"an earlier edit arrives":          {"b ab axb | b ! ab", ""},
		"a removed step is put back":       {"axb ab axb | ab !", ""},
		"the late process is replaced":     {"ab axb | ab ! | axb", "xb"},
		"the edit is undone":               {"ab axb ab | ab !", "b"},
		"it is released":                   {"ab axb | ab ! release", "b"},
		"it is released without a note":    {"ab ! release", "b"},
		"it is older":                      {"axb | ab !", "b"},
		"it is from before the first note": {"old:axb | ! ab", "b"},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://x", PassOn(0))
			w.Step("http://b", PassOn(0))
			former := new(channel.Table)
			for word := range strings.FieldsSeq(tt.history) {
				var err error
				switch letters, old := strings.CutPrefix(word, "old:"); word {
				case "|":
					w.Stop()
					w.World.Start(func(c *channel.Config) { c.Claims = w.Claims })
					former = new(channel.Table)
				case "!":
					r := event.ToRecord(NewEvent("1"), flow.StepsAt("http://a", "http://x", "http://b").AppendTo(nil)...)
					err = w.Backend.Publish(t.Context(), "ns/c1", &r)
				case "release":
					_, err = w.Dispatcher.ReleaseVersions(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
				default:
					next := &channel.Table{Channels: Steps(letters, egress.Policy{})}
					if flow.Remember(former, next); !old {
						w.Dispatcher.ShareVersions(t.Context(), former, next)
					}
					w.Apply(next.Channels...)
					former = next
				}
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Minute)
			}
			w.WantCalls("http://x", strings.Count(tt.calls, "x"))
			w.WantCalls("http://b", strings.Count(tt.calls, "b"))
			if offers := len(w.Endings()); name == "the files are late" && (offers < 60 || offers > 120) {
				t.Errorf("other processes had %d chances to take the event, want one every 2 s at first, and fewer later", offers)
			}
			if behind := w.Dispatcher.FlowsBehind(); (behind == 1) != (tt.calls == "") {
				t.Errorf("%d flows are behind", behind)
			}
		})
	}
}
