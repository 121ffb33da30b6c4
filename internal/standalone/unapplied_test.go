package standalone

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// A flow changes from steps [a b c] to [a x y c], by way of a version that is read but never applied. That version must be
// remembered, because nothing else shows whether b was removed or became y.
func TestEditsThatAreAppliedTogetherStillTellWhichStepIsWhich(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			a, b, c, x, y := s.step("a"), s.step("b"), s.step("c"), s.step("x"), s.step("y")
			write := func(spec string, steps ...string) {
				s.write("a.yaml", sequenceYAML("seq", "Never", steps...)+"---\n"+channelYAML+spec)
			}
			write("", a, b, c)
			r := s.start(func(c *Config) { c.Drain = 1 })
			release := s.stall("b")
			r.accept("/default/seq-kn-sequence-0", "1")
			s.waitFor("b 1")

			between, wantX := []string{a, c}, 1 // b is removed, so its answer goes on to the new steps x and y
			if restart {
				between, wantX = []string{a, x, b, c}, 0 // b becomes y, so the event resumes at y and skips x
			}
			write("spec: {ordering: PerKey}\n", between...) // changing a channel's ordering is invalid, so this file is not applied
			await.For(t, "the edit to fail", func() bool { return r.metric(`sidestep_reloads_total{result="failed"} 1`) })
			if restart {
				r.stop()
				_ = r.end() // ignore the error about the stalled call that the shutdown aborts
				write("", a, x, y, c)
				s.start()
			} else {
				write("", a, x, y, c)
				r.applied(1)
			}
			release()
			s.wantDelivered("c", "1")
			if atX, atY := s.got("x")["1"], s.got("y")["1"]; atX != wantX || atY != 1 {
				t.Errorf("x got the event %d times and y %d times, want %d and 1", atX, atY, wantX)
			}
			if _, err := os.Stat(filepath.Join(s.data, unappliedFile)); err == nil {
				t.Errorf("%s is left, although all edits are applied", unappliedFile)
			}
		})
	}
}

func TestFilesAreReadWhileAnEarlierEditIsNotParsedYet(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("a.yaml", channelYAML)
	p := &process{Config: Config{Paths: []string{s.dir}, Logger: slog.New(new(logbook))}, unparsed: make(chan *manifest.Snapshot, maxUnparsed)}
	if err := errors.Join(p.read(), p.watchErr); err != nil {
		t.Fatal(err)
	}
	var watching sync.WaitGroup
	t.Cleanup(func() { watching.Wait(); p.files.close() })
	watching.Go(func() { p.takeSnapshots(t.Context()) })
	urls := []string{"http://first/", "http://second/"}
	for i, url := range urls {
		s.write("a.yaml", sequenceYAML("seq", "Never", url))
		await.For(t, "the edit to be read", func() bool { return len(p.unparsed) > i })
	}
	for _, url := range urls {
		set, err := (<-p.unparsed).Parse()
		if err != nil {
			t.Fatal(err)
		}
		table, _, err := set.Table(manifest.TableOptions{BaseURL: "http://here", UID: uidKey})
		if err != nil || table.Channels[0].Subscriptions[0].Subscriber.URL != url {
			t.Errorf("the version with %s was not read: %v", url, err)
		}
	}
}

// Listing the payload stores must not need the state's lock. That lock is held while a removed flow's events are counted, and a
// reload lists the stores before it can interrupt the counting.
func TestThePayloadStoresAreListedWhileARemovalHasTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, lock, want := newWorld(t), make(channelLock, 1), []string{"file:///payloads"}
		ledger := newClaimLedger(w.l.state, lock)
		if err := ledger.SetStores(want); err != nil {
			t.Fatal(err)
		}
		lock.Lock()
		defer lock.Unlock()
		var got []string
		go func() { got = ledger.Stores() }()
		if synctest.Wait(); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// channelLock is a lock that synctest can wait for.
type channelLock chan struct{}

func (l channelLock) Lock()   { l <- struct{}{} }
func (l channelLock) Unlock() { <-l }
