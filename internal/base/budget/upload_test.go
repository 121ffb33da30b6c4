package budget

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// sender is a fake client with an Upload in progress. told counts its evictions.
type sender struct {
	Upload
	told atomic.Int32
}

func (s *sender) GiveWay() { s.told.Add(1) }

// send begins an upload of n bytes whose client has just sent data.
func send(b *Budget, namespace string, n int64) (s *sender, began bool) {
	s = &sender{}
	s.Holder, s.Patience = s, 10*time.Second
	return s, s.Begin(b, namespace, time.Now(), n)
}

// fill starts one upload after another until the namespace has used up its share.
func fill(t *testing.T, b *Budget, namespace string, n int64) (all []*sender) {
	t.Helper()
	for range 10_000 {
		s, began := send(b, namespace, n)
		if !began {
			s.End()
			return all
		}
		all = append(all, s)
	}
	t.Fatal("there was no end to the uploads that were begun")
	return nil
}

func end(all []*sender) {
	for _, s := range all {
		s.End()
	}
}

func TestUploadsOfOneNamespaceLeaveRoomForTheNext(t *testing.T) {
	t.Parallel()
	b := New(1 << 20)
	var all []*sender
	for i := range 5 {
		before := b.Total() - b.Used()
		some := fill(t, b, fmt.Sprint("namespace ", i), 1<<10)
		if got := int64(len(some)) << 10; got < before/2 || got > before*3/4 {
			t.Errorf("namespace %d has %d bytes of %d that were free: want three quarters", i, got, before)
		}
		all = append(all, some...)
	}
	end(all)
	wantUsed(t, b, 0)
}

func TestUploadThatIsAloneMayHaveAllThatIsFree(t *testing.T) {
	t.Parallel()
	b := New(100)
	b.Force(10)
	s, began := send(b, "a", 40)
	if !began || !s.Take(50) || s.Take(1) {
		t.Error("want 40 and 50 of 90, and nothing beyond")
	}
	s.End()
	b.Release(10)
	wantUsed(t, b, 0)
}

// An upload that waits because its namespace is at its limit must not block Acquire or other namespaces' uploads.
func TestWhoWaitsForItsShareHoldsUpNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(1000)}
		all := fill(t, l.b, "noisy", 10)
		var late []*sender
		for range 3 {
			s, began := send(l.b, "noisy", 10)
			if began {
				t.Fatal("there was room")
			}
			late = append(late, s)
			go func() {
				if err := s.WaitForRoom(t.Context(), 10); err != nil {
					t.Error(err)
				}
			}()
			synctest.Wait()
		}
		l.join(t.Context(), t, "noisy", "delivery", 50)
		l.want(t, "delivery")
		quiet, began := send(l.b, "quiet", 10)
		if !began {
			t.Error("an upload of another namespace had to wait")
		}
		quiet.End()
		l.b.Release(50)
		end(all)
		synctest.Wait()
		wantUsed(t, l.b, 30)
		end(late)
	})
}

func TestOnlyUploadsThatStandStillGiveWayAndOnlyToThoseWhoWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := New(1000)
		all := fill(t, b, "a", 100)
		told := func() (n int) {
			for _, s := range all {
				n += int(s.told.Load())
			}
			return n
		}
		time.Sleep(time.Minute)
		if told() != 0 {
			t.Error("uploads gave way, and nobody waits")
		}
		// Protect two uploads from eviction: the first got data within its 10 s limit, and the second is not waiting for its client.
		all[0].WaitsForClient(time.Now().Add(-9 * time.Second))
		all[1].WaitsForClient(time.Time{})
		late, _ := send(b, "a", 100)
		done := make(chan error, 1)
		go func() { done <- late.WaitForRoom(t.Context(), 100) }()
		synctest.Wait()
		if told() != 1 || all[0].told.Load()+all[1].told.Load() != 0 {
			t.Fatalf("%d uploads gave way, want one that stands still", told())
		}
		for i, s := range all {
			if s.told.Load() > 0 {
				if s.WaitsForClient(time.Time{}) || s.WaitsForClient(time.Now()) {
					t.Error("an upload that gave way may go on")
				}
				s.End()
				all = append(all[:i:i], all[i+1:]...)
				break
			}
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
		late.End()
		end(all)
		wantUsed(t, b, 0)
	})
}

// If uploads stall while a caller is already blocked in Acquire, they are evicted to free memory for that caller.
func TestUploadsGiveWayToADeliveryThatWaitsAlready(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(100)}
		s, began := send(l.b, "a", 100)
		if !began {
			t.Fatal("there was no room")
		}
		start := time.Now()
		l.join(t.Context(), t, "b", "delivery", 10)
		l.want(t)
		for s.told.Load() == 0 {
			time.Sleep(100 * time.Millisecond)
		}
		if took := time.Since(start); took < s.Patience || took > s.Patience+2*stallPollInterval {
			t.Errorf("the upload gave way after %v, want %v", took, s.Patience)
		}
		s.End()
		l.want(t, "delivery")
		l.b.Release(10)
	})
}

func TestUploadThatGivesUpWaitingTakesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := New(100)
		b.Force(100)
		s, _ := send(b, "a", 10)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.WaitForRoom(ctx, 10); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		s.End()
		b.Release(100)
		wantUsed(t, b, 0)
		if len(b.turns) != 0 {
			t.Errorf("%d turns are left", len(b.turns))
		}
	})
}

func TestNamespacesWithoutUploadsAreForgotten(t *testing.T) {
	t.Parallel()
	b := New(1 << 20)
	stays, _ := send(b, "stays", 10)
	for i := range 10 * minPruneAt {
		s, _ := send(b, fmt.Sprint(i), 10)
		s.End()
	}
	if n := len(b.uploads); n > 2*minPruneAt {
		t.Errorf("%d namespaces are kept", n)
	}
	again, _ := send(b, "stays", 10)
	if again.of != stays.of {
		t.Error("one namespace has two shares")
	}
	end([]*sender{stays, again})
	wantUsed(t, b, 0)
}
