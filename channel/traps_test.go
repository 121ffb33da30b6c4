package channel_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestTheLogNamesATrapOnceWhenEventsMeetIt(t *testing.T) {
	plainBody := func(*egress.Request) egress.Result { return egress.Result{Status: 200, Discarded: true} }
	late := func(w *payloadWorld, c []*channel.Channel) {
		c[0].Subscriptions[0].AnswersWithin = time.Hour
		w.step("http://s0", accept)
	}
	for name, tt := range map[string]struct {
		edit func(*payloadWorld, []*channel.Channel)
		want string
	}{
		"none": {func(*payloadWorld, []*channel.Channel) {}, ""},
		"a failure without retries": {func(w *payloadWorld, c []*channel.Channel) {
			c[1].Subscriptions[0].RetryOmitted = true
			w.step("http://s1", status(503, ""))
		}, "s1 has no retries"},
		"a failure that no retry would help": {func(w *payloadWorld, c []*channel.Channel) {
			c[1].Subscriptions[0].RetryOmitted = true
			w.step("http://s1", status(400, ""))
		}, ""},
		"a body before a step": {func(w *payloadWorld, _ []*channel.Channel) { w.step("http://s1", plainBody) }, "s1 has answered with a body"},
		"a body of the sink":   {func(w *payloadWorld, _ []*channel.Channel) { w.step("http://s2", plainBody) }, ""},
		"a step after a flow": {func(_ *payloadWorld, c []*channel.Channel) {
			s := c[1].Subscriptions[0]
			s.Calls, s.Reply = "", &channel.Destination{Channel: "ns/c3"}
		}, "so s2 and the steps after it never run: add awaitFlows"},
		"a choice":         {late, "made at s0 reaches only s1, and not s2"},
		"a carried choice": {func(w *payloadWorld, c []*channel.Channel) { late(w, carrying("answer", c)) }, ""},
	} {
		bubble(t, name, func(t *testing.T) {
			var log testlog.Buffer
			w := newPayloadWorld(t, func(c *channel.Config) { c.Logger = log.Logger() })
			defer w.stop()
			c := nested(w, channel.Always)
			if s := c[1].Subscriptions[0]; !strings.Contains(name, "flow") {
				s.Calls, s.Subscriber = "", &egress.Target{URL: "http://s1"}
			}
			tt.edit(w, c)
			w.apply(c...)
			w.publish("c0", ev("1"))
			w.publish("c0", ev("2"))
			for _, link := range w.links("http://s0") {
				if link != "" {
					w.answer(link, w.open(link).Choice("refused"))
				}
			}
			w.sleep(time.Minute)
			said := regexp.MustCompile(`.* trap=.*`).FindAllString(log.String(), -1)
			if len(said) != min(1, len(tt.want)) || !strings.Contains(strings.Join(said, ""), tt.want) {
				t.Errorf("the log has %q, want %q", said, tt.want)
			}
		})
	}
}
