package workflows

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Outside a turn, a window full of large inputs would be measured all at once, and would slow down every other namespace.
func TestALargeTextIsMeasuredInATurnOfItsWorkflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budget.New(256 << 20)
		c := computer{cpu: newCPUQueue(1), owner: cpuOwner{"a", "w"}}
		m := runMemory{MemoryHolder: &engine.MemoryHolder{Shares: engine.NewMemoryShares(b), Step: "w", Beside: new(atomic.Int64)}}
		c.compute(func() {
			go func() {
				if _, err := m.expect(t.Context(), &c, bytes.Repeat([]byte("[],"), 100_000)); err != nil {
					t.Error(err)
				}
			}()
			if synctest.Wait(); b.Used() != 0 {
				t.Error("the text was measured while another run had the workflow's only turn")
			}
		})
		if synctest.Wait(); b.Used() == 0 {
			t.Error("the text was not charged")
		}
	})
}
