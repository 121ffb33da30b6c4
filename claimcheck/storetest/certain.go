package storetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// These tests check that a store returns ErrUnavailable, not ErrNotFound, when it cannot tell whether an object exists. Callers treat
// ErrNotFound as final: they may declare the payload lost.

// readers is the number of goroutines that readWhile starts.
const readers = 4

// readWhile calls check() repeatedly from several goroutines, until work() returns or a check fails.
func readWhile(t *testing.T, work func(), check func(round int) error) {
	t.Helper()
	var done atomic.Bool
	var rounds atomic.Int64
	var all sync.WaitGroup
	defer all.Wait()
	defer done.Store(true)
	for range readers {
		all.Go(func() {
			for !done.Load() {
				if err := check(int(rounds.Add(1))); err != nil && !done.Swap(true) {
					t.Error(err)
				}
			}
		})
	}
	work()
}

func replacedWhileRead(t *testing.T, h Harness) {
	for _, c := range []struct {
		name           string
		size, versions int
	}{{"note/ns/x", 100, 100}, {onceNote, 100, 100}, {"large", 2*mib + 1, 6}} {
		t.Run(c.name, func(t *testing.T) {
			s := h.open(t)
			var stored atomic.Int64
			write := func(version int) {
				put(t, s, c.name, bytes.Repeat([]byte{byte(version)}, c.size))
				stored.Store(int64(version))
			}
			write(0)
			readWhile(t, func() {
				for version := range c.versions {
					write(version + 1)
				}
			}, func(int) error {
				least := byte(stored.Load())
				got, err := read(t.Context(), s, c.name, 0, -1)
				switch {
				case errors.Is(err, claimcheck.ErrUnavailable) && c.size > mib: // allowed: the old version may be deleted mid-read
				case err != nil:
					return err
				case len(got) != c.size || bytes.Count(got, got[:1]) != c.size:
					return fmt.Errorf("got %d bytes that are no version of the object", len(got))
				case got[0] < least:
					return fmt.Errorf("got version %d after version %d was stored", got[0], least)
				}
				return nil
			})
		})
	}
}

func refilled(t *testing.T, h Harness) {
	if h.Replicated == nil {
		t.Skip("the store has no replicas")
	}
	s, refill := h.Replicated(t)
	t.Cleanup(func() { _ = s.Close() })
	store := func(name string, data []byte) {
		await.Through(t, claimcheck.ErrUnavailable, name, func() error { return s.Put(t.Context(), name, bytes.NewReader(data)) })
	}
	// Write two payloads concurrently, so that their chunks interleave and a range read has to search.
	large := payloadBytes(t, 1, 12*mib)
	var both sync.WaitGroup
	payloads, errs := []string{"payload/a", "payload/b"}, make([]error, 2)
	for i, name := range payloads {
		both.Go(func() { errs[i] = s.Put(t.Context(), name, bytes.NewReader(large)) })
	}
	both.Wait()
	for i, err := range errs {
		if errors.Is(err, claimcheck.ErrUnavailable) { // retry, because a leader election under load can fail a Put
			store(payloads[i], large)
		} else if err != nil {
			t.Fatal(err)
		}
	}
	var notes []string
	for i := range 50 {
		notes = append(notes, fmt.Sprint("note/ns/x", i), fmt.Sprint(onceNote, i))
	}
	for _, name := range notes {
		store(name, []byte(name))
	}
	var certain atomic.Int64
	check := func(round int) (err error) {
		switch ctx := t.Context(); round % 8 {
		case 0:
			err = hasObjects(ctx, s, len(notes)+2)
		case 1:
			from := int64(round % 11 * mib)
			err = hasBytes(ctx, s, "payload/b", from, large[from:from+100])
		case 2:
			err = readsItsWrites(ctx, s, fmt.Sprint("fresh/", round))
		default:
			name := notes[round%len(notes)]
			err = hasBytes(ctx, s, name, 0, []byte(name))
		}
		if errors.Is(err, claimcheck.ErrUnavailable) {
			return nil
		}
		certain.Add(1)
		return err
	}
	readWhile(t, refill, check)
	round, before := 0, certain.Load()
	await.For(t, "answers after the refill", func() bool {
		round++
		if err := check(round); err != nil {
			t.Fatal(err)
		}
		return certain.Load() >= before+16
	})
}

func hasBytes(ctx context.Context, s claimcheck.Store, name string, from int64, want []byte) error {
	got, err := read(ctx, s, name, from, int64(len(want)))
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("read %s from %d: got other bytes than were stored last", name, from)
	}
	return err
}

// hasObjects checks that s lists the wanted number of complete objects. It ignores "fresh/", where the readsItsWrites check writes.
func hasObjects(ctx context.Context, s claimcheck.Store, want int) error {
	got := 0
	for o, err := range s.List(ctx, "") {
		if err != nil {
			return err
		}
		if !o.Partial && !strings.HasPrefix(o.Name, "fresh/") {
			got++
		}
	}
	if got != want {
		return fmt.Errorf("a list without an error has %d of %d objects", got, want)
	}
	return nil
}

func readsItsWrites(ctx context.Context, s claimcheck.Store, name string) error {
	for _, text := range []string{"first", "other"} {
		if err := s.Put(ctx, name, strings.NewReader(text)); err != nil {
			return err
		}
		if err := hasBytes(ctx, s, name, 0, []byte(text)); err != nil {
			return err
		}
	}
	if err := s.Delete(ctx, name); err != nil {
		return err
	}
	switch _, err := read(ctx, s, name, 0, -1); {
	case err == nil:
		return fmt.Errorf("%s can be read after it was deleted", name)
	case !errors.Is(err, claimcheck.ErrNotFound):
		return err
	}
	return nil
}
