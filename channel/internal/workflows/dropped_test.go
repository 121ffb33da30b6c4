package workflows_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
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

func TestFiles_RedriveNeedsThePayloadStoreButNoRoomInIt(t *testing.T) {
	for cause, left := range map[error]int{claimcheck.ErrFull: 0, claimcheck.ErrUnavailable: 1} {
		Bubble(t, cause.Error(), func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", "+showTasks)
			defer w.Stop()
			w.Step("http://show", Status(400, ""))
			w.begin()
			w.Step("http://show", Keeping(&w.shown))
			w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
				if op == faultstore.Put {
					return cause
				}
				return nil
			})
			Check(w.Dispatcher.Redrive(t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}))
			w.Sleep(time.Minute)
			if got := len(w.AllLetters()); got != left {
				t.Fatalf("%d dead letters are left, want %d", got, left)
			}
			if left == 0 {
				w.wantShown()
			}
		})
	}
}

// unconfirmedRedrives stores a redriven event and then fails, which leaves the dead letter behind as a crash does.
type unconfirmedRedrives struct{ backend.SideKeeper }

func (b unconfirmedRedrives) Publish(ctx context.Context, log string, r *backend.Record) error {
	err := b.SideKeeper.Publish(ctx, log, r)
	if err == nil && strings.HasSuffix(log, sidelog.Redriven) {
		return errors.New("no confirmation")
	}
	return err
}

func TestFiles_SurviveTheDropOfADuplicate(t *testing.T) {
	for _, failing := range []string{"cut", "show"} {
		Bubble(t, "redriven at "+failing, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", "+showTasks, func(c *channel.Config) { c.Backend = unconfirmedRedrives{c.Backend.(backend.SideKeeper)} })
			defer w.Stop()
			w.Step("http://"+failing, Status(400, ""))
			w.begin()
			w.World.Step("http://"+failing, After(5*time.Minute, Accept))
			if w.Dispatcher.Redrive(t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}) == nil {
				t.Fatal("the redrive left no duplicate")
			}
			w.wantDropToKeepFiles()
			w.Sleep(10 * time.Minute)
		})
	}
	Bubble(t, "a killed process may have stored a dead letter too", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", "+showTasks)
		defer func() { w.Stop() }()
		w.World.Step("http://show", After(2*time.Minute, Status(400, "")))
		w.begin()
		w.CrashAndStart(w.c)
		w.Sleep(5 * time.Minute)
		w.wantDropToKeepFiles()
	})
}

func (w *filmWorld) wantDropToKeepFiles() {
	t, dropped, kept := w.World.T, false, false
	Check(w.Dispatcher.DropLetters(t.Context(), channel.LetterChoice{}, func(p channel.LetterProgress) { dropped = p.Done == 1 }))
	w.Sleep(2 * Discarded)
	for o := range w.Blobs.List(t.Context(), "payload/") {
		kept = kept || o.Size >= int64(len(w.film))
	}
	if !dropped || !kept {
		t.Errorf("the dead letter is dropped: %v; the film is kept: %v", dropped, kept)
	}
}
