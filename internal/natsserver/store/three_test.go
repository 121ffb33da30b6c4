package store

import (
	"context"
	"fmt"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// load sends to two logs until end is called.
func (c *client) load(t *testing.T) (end func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	t.Cleanup(sending.Wait)
	for _, log := range []string{"shop/busy-0", "shop/busy-1"} {
		c.fill(t, log)
		sending.Go(func() {
			for n := 100; sleep.For(ctx, 50*time.Millisecond); n++ {
				_ = c.send(ctx, log, n) // Ignore the error: only accepted records are checked later.
			}
		})
	}
	return func() { cancel(); sending.Wait() }
}

// Consumer groups are created, deleted and recreated while one server is down. When it returns, it learns of the groups and their
// records in no fixed order, and must not drop any record.
func TestAMemberThatComesBackHasEveryRecord(t *testing.T) {
	long(t)
	kill := func(_ *testing.T, p *process) { p.kill() }
	restart := func(t *testing.T, p *process) { startAll(t, p) }
	for name, tt := range map[string]struct{ leave, back func(*testing.T, *process) }{
		"stopped": {func(t *testing.T, p *process) { p.stop(t) }, restart},
		"killed":  {kill, restart},
		"emptied": {kill, func(t *testing.T, p *process) { must(t, os.RemoveAll(p.Dir)); startAll(t, p) }},
		"frozen": {
			func(t *testing.T, p *process) { p.signal(t, syscall.SIGSTOP) },
			func(t *testing.T, p *process) { p.signal(t, syscall.SIGCONT) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := processes(t, 3)
			startAll(t, all...)
			c := clientOf(t, 3, all[:2]...)
			end := c.load(t)
			for i := range 4 {
				c.fill(t, fmt.Sprint("shop/before-", i))
			}
			c.makeLog(t, "shop/shared", "first")
			c.makeLog(t, "shop/anew", "g")
			c.awaitCopies(t)

			tt.leave(t, all[2])
			for i := range 6 {
				c.fill(t, fmt.Sprint("shop/meanwhile-", i))
			}
			c.fill(t, "shop/shared")
			c.receive(t, "shop/shared", "first")
			c.makeLog(t, "shop/gone", "g")
			for _, log := range []string{"shop/gone", "shop/anew"} {
				await.For(t, "the group to go", func() error { return c.DeleteGroup(t.Context(), log, "g") })
			}
			c.fill(t, "shop/anew")

			tt.back(t, all[2])
			c.awaitCopies(t)
			c.readFrom(t, all[2])
			end()
			c.receiveAll(t)
		})
	}
}

// All three volumes are replaced in turn, and no record may be lost. New volumes are filled from Raft snapshots, which lack the
// messages that announce new consumers.
func TestEveryVolumeCanBeReplacedUnderLoad(t *testing.T) {
	long(t)
	all := processes(t, 3)
	startAll(t, all...)
	c := clientOf(t, 3, all...)
	end := c.load(t)
	for _, empty := range []bool{false, true} {
		for _, p := range all {
			c.awaitCopies(t)
			if p.stop(t); empty {
				must(t, os.RemoveAll(p.Dir))
			}
			c.fill(t, fmt.Sprint("shop/without-", p.Name, empty))
			startAll(t, p)
			c.fill(t, fmt.Sprint("shop/with-", p.Name, empty))
		}
	}
	c.awaitCopies(t)
	end()
	c.receiveAll(t)
}
