package engine_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestWarnings_AreLoggedOnceWhenEventsHitAMisconfiguration(t *testing.T) {
	plainBody := func(*egress.Request) egress.Result { return egress.Result{Status: 200, Discarded: true} }
	late := func(w *PayloadWorld, c []*channel.Channel) {
		c[0].Subscriptions[0].AnswersWithin = time.Hour
		w.Step("http://s0", Accept)
	}
	for name, tt := range map[string]struct {
		edit func(*PayloadWorld, []*channel.Channel)
		want string
	}{
		"none": {func(*PayloadWorld, []*channel.Channel) {}, ""},
		"a failure without retries": {func(w *PayloadWorld, c []*channel.Channel) {
			c[1].Subscriptions[0].RetryOmitted = true
			w.Step("http://s1", Status(503, ""))
		}, "s1 has no retries"},
		"a failure that no retry would help": {func(w *PayloadWorld, c []*channel.Channel) {
			c[1].Subscriptions[0].RetryOmitted = true
			w.Step("http://s1", Status(400, ""))
		}, ""},
		"a body before a step": {func(w *PayloadWorld, _ []*channel.Channel) { w.Step("http://s1", plainBody) }, "s1 has answered with a body"},
		"a body of the sink":   {func(w *PayloadWorld, _ []*channel.Channel) { w.Step("http://s2", plainBody) }, ""},
		"a step after a flow": {func(_ *PayloadWorld, c []*channel.Channel) {
			s := c[1].Subscriptions[0]
			s.Calls, s.Reply = "", &channel.Destination{Channel: "ns/c3"}
		}, "so s2 and the steps after it never run: add awaitFlows"},
		"a choice":         {late, "made at s0 reaches only s1, and not s2"},
		"a carried choice": {func(w *PayloadWorld, c []*channel.Channel) { late(w, Carrying("answer", c)) }, ""},
	} {
		Bubble(t, name, func(t *testing.T) {
			var log testlog.Buffer
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Logger = log.Logger() })
			defer w.Stop()
			c := Nested(w, channel.Always)
			if s := c[1].Subscriptions[0]; !strings.Contains(name, "flow") {
				s.Calls, s.Subscriber = "", &egress.Target{URL: "http://s1"}
			}
			tt.edit(w, c)
			w.Apply(c...)
			w.Publish("c0", NewEvent("1"))
			w.Publish("c0", NewEvent("2"))
			for _, link := range w.Links("http://s0") {
				if link != "" {
					w.Answer(link, w.Open(link).Choice("refused"))
				}
			}
			w.Sleep(time.Minute)
			said := regexp.MustCompile(`.* trap=.*`).FindAllString(log.String(), -1)
			if len(said) != min(1, len(tt.want)) || !strings.Contains(strings.Join(said, ""), tt.want) {
				t.Errorf("the log has %q, want %q", said, tt.want)
			}
		})
	}
}
