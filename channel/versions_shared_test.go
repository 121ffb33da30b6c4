package channel_test

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// In a history, "ab" applies these steps, "old:ab" does so as a release that notes nothing, "|" starts another process without
// any state, and "!" stores an event for the step x of the version axb.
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
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://x", passOn(0))
			w.step("http://b", passOn(0))
			former := new(channel.Table)
			for word := range strings.FieldsSeq(tt.history) {
				var err error
				switch letters, old := strings.CutPrefix(word, "old:"); word {
				case "|":
					w.stop()
					w.world.start(func(c *channel.Config) { c.Claims = w.claims })
					former = new(channel.Table)
				case "!":
					r := event.ToRecord(ev("1"), flow.StepsAt("http://a", "http://x", "http://b").AppendTo(nil)...)
					err = w.backend.Publish(t.Context(), "ns/c1", &r)
				case "release":
					_, err = w.d.ReleaseVersions(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
				default:
					next := &channel.Table{Channels: steps(letters, egress.Policy{})}
					if flow.Remember(former, next); !old {
						w.d.ShareVersions(t.Context(), former, next)
					}
					w.apply(next.Channels...)
					former = next
				}
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Minute)
			}
			w.wantCalls("http://x", strings.Count(tt.calls, "x"))
			w.wantCalls("http://b", strings.Count(tt.calls, "b"))
			if offers := len(w.endings()); name == "the files are late" && (offers < 60 || offers > 120) {
				t.Errorf("other processes had %d chances to take the event, want one every 2 s at first, and fewer later", offers)
			}
			if behind := w.d.FlowsBehind(); (behind == 1) != (tt.calls == "") {
				t.Errorf("%d flows are behind", behind)
			}
		})
	}
}
