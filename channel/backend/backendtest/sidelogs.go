package backendtest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// sideProperties test backends that implement backend.SideKeeper.
var sideProperties = []property{
	{"side logs are listed for every connection", sideLogsListed},
	{"side logs go with their log", sideLogsGoWithLog},
	{"side logs go with their group, and others stay", sideLogsGoWithGroup},
	{"a side log needs the log that it belongs to", sideLogWithoutLog},
	{"a side log takes no record that its group does not get", sideLogBeforeGroup},
	{"a side log has its group although its maker died before that", sideLogWithoutGroup},
	{"an ordered side log has one order for all keys", sideLogOrder},
	{"side logs can be browsed from any record on", sideLogsBrowsed},
	{"browsing a side log that grows skips no record", sideLogBrowsedWhileItGrows},
	{"the records that a group has left in a log can be browsed", groupBrowsed},
}

func (f *fixture) sideKeeper() backend.SideKeeper {
	f.Helper()
	b, ok := f.connect().(backend.SideKeeper)
	if ok {
		_, err := b.SideLogs(f.ctx())
		ok = !errors.Is(err, errors.ErrUnsupported)
	}
	if !ok {
		f.Skip("the backend knows no side logs")
	}
	return b
}

// sideLog creates a side log with one unread record, and returns its name.
func (f *fixture) sideLog(b backend.Backend, log, group, purpose string) string {
	f.Helper()
	name := backend.SideLog(log, group, purpose)
	f.ensureLog(b, backend.Log{Name: name})
	f.ensureGroups(b, name, group)
	f.publish(b, name, purpose)
	return name
}

// sideLogsOf returns the side logs of one log, sorted.
func (f *fixture) sideLogsOf(b backend.SideKeeper, log string) []string {
	f.Helper()
	all, err := b.SideLogs(f.ctx())
	f.must("SideLogs", err)
	all = slices.DeleteFunc(all, func(name string) bool { return backend.MainLog(name) != log })
	slices.Sort(all)
	return all
}

func (f *fixture) wantSideLogs(b backend.SideKeeper, log string, want ...string) {
	f.Helper()
	slices.Sort(want)
	if finder, ok := b.(backend.SideFinder); ok {
		got, err := finder.SideLogsOf(f.ctx(), []string{log, log})
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			f.Errorf("SideLogsOf: %q, %v; want %q", got, err, want)
		}
	}
	if got := f.sideLogsOf(b, log); !slices.Equal(got, want) {
		f.Errorf("side logs are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func sideLogsListed(f *fixture) {
	b, other := f.sideKeeper(), f.sideKeeper()
	log := f.log(b, false, "g", "h")
	f.wantSideLogs(b, log)
	retry, dead := f.sideLog(b, log, "g", "retry"), f.sideLog(b, log, "h", "dead")
	for _, b := range []backend.SideKeeper{b, other, f.sideKeeper()} {
		f.wantSideLogs(b, log, retry, dead)
	}
	// A side log can be read like any log, and its records do not appear in the main log.
	if d := f.receive(f.subscribe(other, retry, "g")); idOf(d) != "retry" {
		f.Errorf("received %s, want retry", idOf(d))
	}
	f.wantLag(b, log, "g", 0)
}

func sideLogsGoWithLog(f *fixture) {
	b, other := f.sideKeeper(), f.sideKeeper()
	log, near := f.log(b, false, "g"), f.log(b, false, "g")
	retry := f.sideLog(b, log, "g", "retry")
	kept := f.sideLog(b, near, "g", "retry")
	f.must("DeleteLog", b.DeleteLog(f.ctx(), log))
	f.wantSideLogs(other, log)
	f.wantSideLogs(other, near, kept)
	wantError(f, "Publish to a side log of a deleted log", other.Publish(f.ctx(), retry, record("1")), backend.ErrNotFound)
	f.ensureLog(b, backend.Log{Name: log})
	f.wantSideLogs(other, log)
}

func sideLogsGoWithGroup(f *fixture) {
	b, other := f.sideKeeper(), f.sideKeeper()
	log := f.log(b, false, "g", "h")
	retry := f.sideLog(b, log, "g", "retry")
	kept := f.sideLog(b, log, "h", "retry")
	f.must("DeleteGroup", b.DeleteGroup(f.ctx(), log, "g"))
	f.wantSideLogs(other, log, kept)
	wantError(f, "Publish to a side log of a deleted group", other.Publish(f.ctx(), retry, record("1")), backend.ErrNotFound)
	f.wantLag(other, kept, "h", 1)
}

func sideLogWithoutLog(f *fixture) {
	b := f.sideKeeper()
	log := newName()
	_, err := b.EnsureLog(f.ctx(), backend.Log{Name: backend.SideLog(log, "g", "retry")})
	wantError(f, "EnsureLog of a side log of a missing log", err, backend.ErrNotFound)
	f.wantSideLogs(b, log)
}

// sideLogBeforeGroup publishes from another process between EnsureLog and EnsureGroup. The group must get that record.
func sideLogBeforeGroup(f *fixture) {
	b, other := f.sideKeeper(), f.sideKeeper()
	log := f.log(b, false, "g")
	name := backend.SideLog(log, "g", "retry")
	f.ensureLog(b, backend.Log{Name: name})
	f.publish(other, name, "1")
	f.ensureGroups(b, name, "g")
	f.publish(b, name, "2")
	f.wantLag(other, name, "g", 2)
	var got []string
	for _, d := range f.receiveN(f.subscribe(other, name, "g"), 2) {
		got = append(got, idOf(d))
	}
	if slices.Sort(got); !slices.Equal(got, []string{"1", "2"}) {
		f.Errorf("received %q, want 1 and 2", got)
	}
}

// sideLogWithoutGroup simulates a process that creates a side log, and dies before it calls EnsureGroup. Other processes see that the log
// exists, so they do not call EnsureGroup either. The log must work anyway.
func sideLogWithoutGroup(f *fixture) {
	b, other := f.sideKeeper(), f.sideKeeper()
	name := backend.SideLog(f.log(b, false, "g"), "g", "retry")
	f.ensureLog(b, backend.Log{Name: name})
	f.publish(other, name, "1")
	f.wantLag(other, name, "g", 1)
	if d := f.receive(f.subscribe(f.sideKeeper(), name, "g")); idOf(d) != "1" {
		f.Errorf("received %s, want 1", idOf(d))
	}
}

// sideLogOrder checks that an ordered side log delivers in publish order, even across keys. Readers rely on this to tell when they have
// caught up: they publish a marker record, and wait until it arrives.
func sideLogOrder(f *fixture) {
	b := f.sideKeeper()
	name := backend.SideLog(f.log(b, true, "g"), "g", "retry"+backend.OrderedSuffix)
	f.must("EnsureSideLog", backend.EnsureSideLog(f.ctx(), b, name))
	const n = 40
	for i := range n {
		f.publishRecord(b, name, record(fmt.Sprint(i), fmt.Sprint("key ", i%7)))
	}
	for i := 0; i < n; i += 8 {
		sub := f.subscribe(b, name, "g", backend.Options{Window: 8})
		held := f.receiveN(sub, 8)
		for j, d := range held {
			if idOf(d) != fmt.Sprint(i+j) {
				f.Fatalf("received %s, want %d", idOf(d), i+j)
			}
		}
		f.ack(sub, held...)
		f.closeSub(sub)
	}
}

func sideLogsBrowsed(f *fixture) {
	b, ok := f.sideKeeper().(backend.Browser)
	if !ok {
		f.Skip("the backend cannot show records without receiving them")
	}
	log := f.log(b, false, "g")
	name, other := f.sideLog(b, log, "g", "dead-letters"), f.sideLog(b, log, "g", "retry-1s")
	const records = 100
	for i := 1; i < records; i++ {
		if f.publish(b, name, fmt.Sprint(i)); i%10 == 0 {
			f.publish(b, other, fmt.Sprint(i))
		}
	}
	browse := func(after backend.Position, limit int) (texts []string, last backend.Position) {
		f.Helper()
		err := b.Browse(f.ctx(), name, after, func(d *backend.Delivery) bool {
			if d.Stored.IsZero() {
				f.Errorf("record %s was stored at no time", d.Data)
			}
			texts, last = append(texts, string(d.Data)), d.Position()
			return len(texts) < limit
		})
		if errors.Is(err, errors.ErrUnsupported) {
			f.Skip("the backend cannot show records without receiving them")
		}
		f.must("Browse", err)
		return texts, last
	}
	want := []string{"dead-letters"}
	for i := 1; i < records; i++ {
		want = append(want, fmt.Sprint(i))
	}
	all, end := browse(backend.Position{}, 2*records)
	if !slices.Equal(all, want) {
		f.Errorf("records are %q", all)
	}
	if more, _ := browse(end, records); len(more) != 0 {
		f.Errorf("behind the last record are %q", more)
	}
	first, at := browse(backend.Position{}, 30)
	second, _ := browse(at, 2*records)
	if got := slices.Concat(first, second); len(first) != 30 || !slices.Equal(got, want) {
		f.Errorf("in two parts the records are %q and %q", first, second)
	}
	if anew, _ := browse(backend.Position{Incarnation: "another", Offset: at.Offset}, 1); !slices.Equal(anew, want[:1]) {
		f.Errorf("from a position in another log the first record is %q", anew)
	}
	// Ack one record. Browse must omit it, but still show the unacked ones, even if the subscription has fetched them.
	sub := f.subscribe(b, name, "g")
	settled := f.receive(sub)
	f.ack(sub, settled)
	want = slices.DeleteFunc(want, func(id string) bool { return id == idOf(settled) })
	f.eventually("the settled record is shown no longer", func() error {
		if left, _ := browse(backend.Position{}, 2*records); !slices.Equal(left, want) {
			return fmt.Errorf("shown are %q", left)
		}
		return nil
	})
	err := b.Browse(f.ctx(), backend.SideLog(log, "g", "none"), backend.Position{}, func(*backend.Delivery) bool { return true })
	wantError(f, "Browse where there is no log", err, backend.ErrNotFound)
}

// sideLogBrowsedWhileItGrows keeps resuming Browse from the last record seen while writers append. Each record must appear once.
func sideLogBrowsedWhileItGrows(f *fixture) {
	b, ok := f.sideKeeper().(backend.Browser)
	if !ok {
		f.Skip("the backend cannot show records without receiving them")
	}
	const writers, each = 4, 100
	name := f.sideLog(b, f.log(b, false, "g"), "g", "dead-letters")
	var last backend.Position
	shown := 0
	readOn := func() error {
		return b.Browse(f.ctx(), name, last, func(d *backend.Delivery) bool { last = d.Position(); shown++; return true })
	}
	if errors.Is(readOn(), errors.ErrUnsupported) {
		f.Skip("the backend cannot show records without receiving them")
	}
	var writing sync.WaitGroup
	defer writing.Wait()
	var finished atomic.Int64
	for range writers {
		writing.Go(func() {
			defer finished.Add(1)
			for i := range each {
				if err := b.Publish(f.ctx(), name, record(fmt.Sprint(i))); err != nil {
					f.Errorf("Publish: %v", err)
					return
				}
			}
		})
	}
	for ; finished.Load() < writers; time.Sleep(time.Millisecond) {
		f.must("Browse", readOn())
	}
	f.eventually("each record is shown once", func() error {
		if err := readOn(); err != nil || shown == 1+writers*each { // add 1 for the record that the setup published
			return err
		}
		return fmt.Errorf("%d of %d are shown", shown, 1+writers*each)
	})
}

func groupBrowsed(f *fixture) {
	b, ok := f.sideKeeper().(backend.GroupBrowser)
	if !ok {
		f.Skip("the backend cannot show a group's records")
	}
	log := f.log(b, false, "quick", "slow")
	var want []string
	for i := range 20 {
		want = append(want, fmt.Sprint(i))
		f.publish(b, log, want[i])
	}
	slices.Sort(want)
	browse := func(group string, after backend.Position, limit int) (texts []string, last backend.Position) {
		f.Helper()
		err := b.BrowseGroup(f.ctx(), log, group, after, func(d *backend.Delivery) bool {
			texts, last = append(texts, string(d.Data)), d.Position()
			return len(texts) < limit
		})
		if errors.Is(err, errors.ErrUnsupported) {
			f.Skip("the backend cannot show a group's records")
		}
		f.must("BrowseGroup", err)
		return texts, last
	}
	sub := f.subscribe(b, log, "quick")
	for range want {
		f.ack(sub, f.receive(sub))
	}
	f.eventually("settled records are shown no longer", func() error {
		if left, _ := browse("quick", backend.Position{}, 100); len(left) > 0 {
			return fmt.Errorf("shown are %q", left)
		}
		return nil
	})
	first, at := browse("slow", backend.Position{}, 7)
	second, _ := browse("slow", at, 100)
	if got := slices.Sorted(slices.Values(slices.Concat(first, second))); len(first) != 7 || !slices.Equal(got, want) {
		f.Errorf("in two parts the other group's records are %q and %q", first, second)
	}
}
