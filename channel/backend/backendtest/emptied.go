package backendtest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// emptyProperties delete all of the broker's data, so each gets a broker of its own.
var emptyProperties = []property{
	{"a broker that comes back empty serves its logs again", emptied},
	{"a broker that comes back empty does not bring back what was deleted", emptiedAfterDelete},
	{"a broker that comes back empty shows a side log that another process has made anew", emptiedSideLog},
}

func (f *fixture) needEmpty() {
	f.Helper()
	if f.h.Empty == nil {
		f.Skip("the harness lacks the capability Empty")
	}
}

// emptied wipes the broker while several processes use it, so that they all recreate the logs at once. Every group must still
// receive all records that any process stores.
func emptied(f *fixture) {
	f.needEmpty()
	const each = 40
	groups := backend.Groups{{Name: "g1"}, {Name: "g2"}}
	processes := []backend.Backend{f.connect(), f.connect(), f.connect()}
	logs := []backend.Log{{Name: newName(), Groups: &groups}, {Name: newName(), Groups: &groups, Ordered: true}, {Name: newName(), Groups: &groups, Quiet: true}}
	for _, l := range logs {
		for _, b := range processes {
			f.ensureLog(b, l)
			f.publish(b, l.Name, "before")
		}
	}
	ctx, empty := f.ctxAcross(f.h.Empty)
	ctx, done := context.WithCancel(ctx)
	var receiving, publishing sync.WaitGroup
	defer receiving.Wait()
	defer done()
	all := make(map[string]*collector)
	for _, l := range logs {
		for _, g := range groups {
			c := newCollector(f)
			all[l.Name+" "+g.Name] = c
			for _, b := range processes {
				receiving.Go(func() { f.receiveLost(ctx, b, l, g.Name, c) })
			}
		}
	}
	for _, c := range all {
		c.wait(ctx, 1)
	}
	empty()
	want := []string{"before"}
	for p, b := range processes {
		mine := ids(fmt.Sprint("p", p), each)
		want = append(want, mine...)
		for _, l := range logs {
			publishing.Go(func() {
				for _, id := range mine {
					f.publishLost(ctx, b, l, id)
				}
			})
		}
	}
	publishing.Wait()
	for what, c := range all {
		c.waitFor(ctx, len(want))
		wantSet(f, what, c.unique(), want)
	}
}

// publishLost publishes until the record is stored. It recreates the log if the broker has lost it.
func (f *fixture) publishLost(ctx context.Context, b backend.Backend, l backend.Log, id string) {
	r := record(id, "k", id[:2])
	r.Dedup = l.Name + id
	f.retryIfLost(ctx, b, l, func() error { return b.Publish(ctx, l.Name, r) })
}

// receiveLost receives until ctx ends. If the broker has lost the log, it recreates the log and subscribes again.
func (f *fixture) receiveLost(ctx context.Context, b backend.Backend, l backend.Log, group string, to *collector) {
	for ctx.Err() == nil {
		var sub backend.Subscription
		f.retryIfLost(ctx, b, l, func() (err error) {
			sub, err = b.Subscribe(ctx, l.Name, group, backend.Options{})
			return err
		})
		if sub == nil {
			return
		}
		for {
			d, err := sub.Receive(ctx)
			if err != nil {
				if ctx.Err() == nil && !errors.Is(err, backend.ErrNotFound) {
					f.Errorf("Receive: %v", err)
				}
				break
			}
			to.add(idOf(d))
			f.must("Ack", sub.Ack(d))
		}
		f.must("Close", sub.Close())
	}
}

// retryIfLost calls the given function until it succeeds, and recreates the log after each ErrLost.
func (f *fixture) retryIfLost(ctx context.Context, b backend.Backend, l backend.Log, do func() error) {
	for ctx.Err() == nil {
		err := do()
		if errors.Is(err, backend.ErrLost) {
			_, err = b.EnsureLog(ctx, l)
			if err == nil {
				continue
			}
		}
		switch {
		case err == nil:
			return
		case ctx.Err() == nil && !errors.Is(err, backend.ErrUnavailable):
			f.Errorf("after the broker came back empty: %v; want ErrLost or ErrUnavailable", err)
			return
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func emptiedAfterDelete(f *fixture) {
	f.needEmpty()
	b := f.connect()
	deleted, kept := f.log(b, false, "g"), backend.Log{Name: newName(), Groups: &backend.Groups{{Name: "g"}}}
	f.ensureLog(b, kept)
	f.must("DeleteLog", b.DeleteLog(f.ctx(), deleted))
	f.h.Empty(f.TB)
	f.publishLost(f.ctx(), b, kept, "after")
	err := b.Publish(f.ctx(), deleted, record("x"))
	wantError(f, "Publish to a deleted log", err, backend.ErrNotFound)
	wantNotError(f, "Publish to a deleted log", err, backend.ErrLost)
	fresh := f.connect() // a connection that never saw the lost log
	f.publish(fresh, kept.Name, "fresh")
	c := f.collect(f.subscribe(fresh, kept.Name, "g"), 2)
	wantSet(f, "from the log made anew", c.unique(), []string{"after", "fresh"})
}

// emptiedSideLog wipes the broker, and lets a second process recreate a side log. The first process must be able to browse the new log.
func emptiedSideLog(f *fixture) {
	f.needEmpty()
	reader, ok := f.sideKeeper().(backend.Browser)
	if !ok {
		f.Skip("the backend cannot browse")
	}
	log := backend.Log{Name: newName(), Groups: &backend.Groups{{Name: "g"}}}
	f.ensureLog(reader, log)
	side := f.sideLog(reader, log.Name, "g", "parts")
	f.h.Empty(f.TB)
	f.publishLost(f.ctx(), reader, log, "after")
	f.sideLog(f.connect(), log.Name, "g", "parts")
	shown := 0
	f.must("Browse", reader.Browse(f.ctx(), side, backend.Position{}, func(*backend.Delivery) bool { shown++; return true }))
	if shown != 1 {
		f.Errorf("%d records are shown, want 1", shown)
	}
}
