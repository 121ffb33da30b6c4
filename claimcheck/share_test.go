package claimcheck_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// sized is a store that reports a capacity of 1,000,000 bytes. As on a disk, a put uses space while it is in flight.
type sized struct {
	claimcheck.Store
	used atomic.Int64
}

func (s *sized) Write(p []byte) (int, error) {
	s.used.Add(int64(len(p)))
	return len(p), nil
}

func (s *sized) Put(ctx context.Context, name string, r io.Reader) error {
	var read bytes.Buffer
	err := s.Store.Put(ctx, name, io.TeeReader(r, io.MultiWriter(s, &read)))
	if err != nil {
		s.used.Add(-int64(read.Len()))
	}
	return err
}

func (s *sized) Space(context.Context) (used, free int64, _ error) {
	used = s.used.Load()
	return used, 1_000_000 - used, nil
}

func TestStore_LeavesRoomForOtherNamespaces(t *testing.T) {
	for name, tt := range map[string]struct {
		quota, length int64
		underWay      int
		alone         bool
		want          int
	}{
		"of known length":        {length: 100_000, want: 7},
		"of unknown length":      {length: -1, want: 7},
		"beyond a quota":         {length: -1, quota: 1000, want: 7},
		"beside an upload":       {length: -1, underWay: 700_000, want: 0},
		"unless it is alone":     {length: -1, alone: true, want: 9},
		"unless it has no limit": {length: -1, quota: -1, want: 9},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.Checkroom = f.room(t, map[string]claimcheck.Store{"main": &sized{Store: f.store}}, "main")
			f.SetQuota(tt.quota)
			slow, sender := io.Pipe()
			defer sender.CloseWithError(io.ErrClosedPipe)
			go f.Watch(t.Context(), func() bool { return tt.alone })
			synctest.Wait()
			go f.Store(t.Context(), claimcheck.Payload{Owner: owner, Rest: io.MultiReader(bytes.NewReader(make([]byte, tt.underWay)), slow), Length: -1})
			stored := 0
			for range 9 {
				time.Sleep(time.Minute)
				if _, err := f.Store(t.Context(), claimcheck.Payload{Owner: owner, Head: make([]byte, 100_000), Length: tt.length}); err == nil {
					stored++
				} else if !errors.Is(err, claimcheck.ErrFull) {
					t.Error(err)
				}
			}
			if stored != tt.want {
				t.Errorf("%s: it has stored %d tenths, want %d", name, stored, tt.want)
			}
			f.putFor(t, "quiet/c", make([]byte, 90_000))
		})
	}
}
