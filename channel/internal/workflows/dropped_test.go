package workflows_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestFiles_GoAfterADropOrAKill(t *testing.T) {
	for _, failing := range []string{"cut", "show"} {
		Bubble(t, "dropped at "+failing, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", "+showTasks)
			defer w.Stop()
			w.Step("http://"+failing, Status(400, ""))
			w.begin()
			Check(w.Dispatcher.DropLetters(t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
			w.Sleep(2 * Discarded)
			w.wantNoFiles()
		})
	}
	Bubble(t, "killed", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", "+showTasks)
		defer func() { w.Stop() }()
		w.World.Step("http://show", After(2*time.Minute, Accept))
		w.begin()
		w.Step("http://show", Keeping(&w.shown))
		w.CrashAndStart(w.c)
		w.wantShown()
		w.wantNoFiles()
	})
}
