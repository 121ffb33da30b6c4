package engine_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestAtMostOnce_ARedeliveredRunWaitsForItsLiveCaller(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := NewPayloadWorld(t, func(c *channel.Config) {
			twice := faultbackend.Rule{Op: faultbackend.Receive, First: 1, Fault: faultbackend.Fault{Do: faultbackend.Duplicate}}
			c.Backend = faultbackend.New(c.Backend, faultbackend.Script(twice))
		})
		defer w.Stop()
		w.Step("http://s0", After(3*time.Minute, Accept))
		w.Apply(c)
		w.Publish("c0", InputOf("1", "{}"))
		wantCharges(w, t, 1, 0)
	})
}
