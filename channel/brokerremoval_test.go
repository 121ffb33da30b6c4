package channel_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

func TestABrokerThatIsHeldKeepsTheEventThatItWasReading(t *testing.T) {
	bubble(t, "with its Triggers", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://one", accept)
		w.step("http://two", accept)
		apply := func() {
			all := broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
			all[0].Deduplicate = time.Hour // so that the slow store holds the event up before its Triggers are looked for
			w.apply(all...)
		}
		apply()
		w.vault.SetPlan(func(faultstore.Op, string) error { time.Sleep(time.Second); return nil })
		time.AfterFunc(time.Millisecond, func() {
			if _, err := w.d.Apply(new(channel.Table)); err != nil {
				t.Error(err)
			}
		})
		w.publish("b", typed("1", "a"))
		w.sleep(time.Minute)
		w.vault.SetPlan(nil)
		apply()
		w.sleep(time.Minute)
		if one, two := len(w.called("http://one")), len(w.called("http://two")); one != 1 || two != 1 {
			t.Errorf("the Triggers have got %d and %d events", one, two)
		}
	})
}
