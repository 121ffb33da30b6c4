package join_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/join"
)

type memoInMemory struct{ text []byte }

func (m *memoInMemory) Put(_ context.Context, text []byte) error { m.text = text; return nil }
func (m *memoInMemory) Get(context.Context) ([]byte, error)      { return m.text, nil }

// A deleted flow's journal is trimmed at once. The memo must still list the consumed parts, because the flow may be recreated and
// receive a duplicate.
func TestAMemoHasThePartsOfMarksThatAreSettledEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.Memo = new(memoInMemory)
		f.add("a", 0)
		f.finish(f.add("a", 1))
		time.Sleep(time.Second)
		f.check(errors.Join(f.CatchUp(t.Context()), f.Trim(t.Context(), 0)))
		if left := f.trim(); left != 0 {
			t.Fatalf("%d records are left", left)
		}
		var err error
		f.Journal, err = join.Open(t.Context(), f.Config)
		f.check(err)
		f.add("a", 0)
		f.wantKeys(0)
	})
}
