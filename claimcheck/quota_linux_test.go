package claimcheck_test

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/filestore"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// watchedFixture returns a fixture whose store is on a 16 MiB disk, with Watch running.
func watchedFixture(t *testing.T, alone func() bool) *fixture {
	t.Helper()
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=16m"); err != nil {
		t.Skipf("no small file system can be mounted here (%v): run as root to test a full disk", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	store, err := filestore.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	f := &fixture{clock: &clock{t: time.Now()}, seen: &counts{}}
	f.Checkroom = f.room(t, map[string]claimcheck.Store{"main": store}, "main")
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	watching.Go(func() { f.Watch(ctx, alone) })
	t.Cleanup(func() { cancel(); watching.Wait() })
	return f
}

// A namespace may use only as many bytes as remain free, which leaves space for the next namespace.
func TestPayloadsOfOneNamespaceLeaveRoomForTheOthers(t *testing.T) {
	t.Parallel()
	list := make(chan struct{}, 1) // lets Watch list the store only once, so that no listing races with a put or a discard
	f := watchedFixture(t, func() bool {
		select {
		case <-list:
		case <-t.Context().Done():
		}
		return false
	})
	var claims []claimcheck.Claim
	for range 9 {
		claims = append(claims, f.put(t, make([]byte, mib)))
	}
	list <- struct{}{}
	await.For(t, "the quota to be used up", func() bool { return f.Room("team-a", mib) != nil })
	var quota *claimcheck.QuotaError
	if err := f.Room("team-a", mib); !errors.As(err, &quota) || !errors.Is(err, claimcheck.ErrFull) || quota.Namespace != "team-a" {
		t.Fatalf("got %v, want that the quota of team-a is used up", err)
	}
	if err := f.Room("team-b", mib); err != nil {
		t.Errorf("the other namespace: %v", err)
	}
	f.put(t, []byte("the answer of a step")) // succeeds over quota, because Store itself does not check the quota
	for _, c := range claims[:4] {
		if done, err := f.Discard(t.Context(), c); !done || err != nil {
			t.Fatal(done, err)
		}
	}
	if err := f.Room("team-a", mib); err != nil {
		t.Errorf("after its payloads were deleted: %v", err)
	}
}

func TestPayloadsOfTheOnlyNamespaceMayUseMoreThanHalfOfTheDisk(t *testing.T) {
	t.Parallel()
	looked := make(chan struct{}, 100)
	f := watchedFixture(t, func() bool { looked <- struct{}{}; return true })
	for range 10 {
		f.put(t, make([]byte, mib))
	}
	<-looked
	if err := f.Room("team-a", mib); err != nil {
		t.Error(err)
	}
}
