package backendtest

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// removerProperties test backends that implement backend.Remover.
var removerProperties = []property{
	{"a fenced log and its side logs take no record, and a deleted one none either", fenceRefuses},
	{"a log that is not drained takes records again", fenceIsLifted},
	{"a process that wants a log lifts its fence, and keeps it", fenceIsLiftedByOthers},
	{"a slow remover leaves the next log of the name alone", fenceOfAFormerLife},
	{"a seal outlasts a fence", fenceOnASeal},
	{"a removal loses no record that was accepted", fenceAmidPublishing},
	{"another process lists the groups of a log until it is deleted", groupsAreListed},
}

func (f *fixture) remover() backend.Remover {
	f.Helper()
	b, ok := f.sideKeeper().(backend.Remover)
	if ok {
		_, err := b.DeleteIf(f.ctx(), newName(), func([]string) (bool, error) { return false, errors.ErrUnsupported })
		// A wrapper may have DeleteIf even if the backend inside does not. Its fallback always runs our callback, and so returns our error.
		// A real DeleteIf skips the callback, because the log does not exist.
		ok = !errors.Is(err, errors.ErrUnsupported)
	}
	if !ok {
		f.Skip("the backend knows no fences")
	}
	return b
}

// deleteIf calls b.DeleteIf, and checks that the result is wantGone. When DeleteIf asks whether the log is drained, deleteIf runs
// meanwhile(), and then answers with the argument "drained".
func (f *fixture) deleteIf(b backend.Remover, log string, drained, wantGone bool, meanwhile func(groups []string)) {
	f.Helper()
	gone, err := b.DeleteIf(f.ctx(), log, func(groups []string) (bool, error) {
		meanwhile(groups)
		return drained, nil
	})
	f.must("DeleteIf", err)
	if gone != wantGone {
		f.Fatalf("DeleteIf says that the log is gone: %t, want %t", gone, wantGone)
	}
}

// publishToNewSideLog creates a side log and publishes its first record, as the engine does.
func (f *fixture) publishToNewSideLog(b backend.Backend, name string) error {
	if err := backend.EnsureSideLog(f.ctx(), b, name); err != nil {
		return err
	}
	return b.Publish(f.ctx(), name, record("first"))
}

// publishAgain publishes to a log that DeleteIf had blocked until just now. It retries, because brokers may notice the change late.
func (f *fixture) publishAgain(b backend.Backend, log, id string) {
	f.Helper()
	f.eventually("Publish", func() error {
		err := b.Publish(f.ctx(), log, record(id))
		if !errors.Is(err, backend.ErrUnavailable) {
			f.must("Publish", err)
		}
		return err
	})
}

func fenceRefuses(f *fixture) {
	b, other := f.remover(), f.connect()
	log := f.log(b, false, "g")
	f.ensureGroups(other, log, "foreign")
	f.publish(other, log, "1")
	side := f.sideLog(other, log, "g", "retry")
	refused := func(when string, want error) {
		for _, b := range []backend.Backend{b, other, f.connect()} {
			wantError(f, "Publish "+when, b.Publish(f.ctx(), log, record("late")), want)
			wantError(f, "Publish to a side log "+when, b.Publish(f.ctx(), side, record("late")), want)
			wantError(f, "a new side log "+when, f.publishToNewSideLog(b, backend.SideLog(log, "g", "new")), want)
		}
	}
	f.deleteIf(b, log, true, true, func(groups []string) {
		if !slices.Equal(groups, []string{"foreign", "g"}) {
			f.Errorf("the groups are %q, want foreign and g", groups)
		}
		refused("behind a fence", backend.ErrSealed)
		f.wantLag(b, log, "g", 1)
		f.wantLag(b, side, "g", 1)
	})
	refused("after the deletion", backend.ErrNotFound)
	f.deleteIf(b, log, false, true, func([]string) { f.Errorf("a missing log was counted") })

	f.ensureLog(other, backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}})
	f.publish(b, log, "of the next life")
	f.must("a side log of the next life", f.publishToNewSideLog(b, side))
	f.wantLag(b, log, "g", 1)
	f.wantLag(b, side, "g", 1)
}

func fenceIsLifted(f *fixture) {
	b, other := f.remover(), f.connect()
	log := f.log(b, false, "g")
	f.publish(other, log, "1")
	side := f.sideLog(other, log, "g", "retry")
	f.deleteIf(b, log, false, false, func([]string) {
		wantError(f, "Publish behind a fence", other.Publish(f.ctx(), log, record("late")), backend.ErrSealed)
	})
	broken := errors.New("cannot count")
	_, err := b.DeleteIf(f.ctx(), log, func([]string) (bool, error) { return true, broken })
	wantError(f, "DeleteIf with a count that fails", err, broken)
	for _, name := range []string{log, side} {
		f.publishAgain(other, name, "2")
		f.wantLag(b, name, "g", 2)
	}
	f.sideLog(other, log, "g", "new")
}

// fenceIsLiftedByOthers checks that another process's EnsureLog aborts a DeleteIf in progress, and makes the log writable again.
// This is also how a log recovers if a process dies during DeleteIf.
func fenceIsLiftedByOthers(f *fixture) {
	b, other := f.remover(), f.connect()
	log := f.log(b, false, "g")
	side := f.sideLog(other, log, "g", "retry")
	f.deleteIf(b, log, true, false, func([]string) {
		f.ensureLog(other, backend.Log{Name: log})
		f.publishAgain(other, log, "1")
		f.publishAgain(other, side, "2")
	})
	f.wantLag(b, log, "g", 1)
	f.wantLag(b, side, "g", 2)
}

func fenceOfAFormerLife(f *fixture) {
	slow, quick := f.remover(), f.remover()
	log := f.log(slow, false, "g")
	f.deleteIf(slow, log, true, false, func([]string) {
		f.deleteIf(quick, log, true, true, func([]string) {})
		f.ensureLog(quick, backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}})
		f.publish(quick, log, "1")
	})
	f.wantLag(slow, log, "g", 1)
}

func fenceOnASeal(f *fixture) {
	b := f.remover()
	before, meanwhile := f.log(b, false, "g"), f.log(b, false, "g")
	f.must("Seal", b.Seal(f.ctx(), before))
	f.deleteIf(b, before, false, false, func([]string) {})
	f.deleteIf(b, meanwhile, false, false, func([]string) { f.must("Seal", b.Seal(f.ctx(), meanwhile)) })
	for _, log := range []string{before, meanwhile} {
		f.ensureLog(b, backend.Log{Name: log})
		wantError(f, "Publish to a sealed log", b.Publish(f.ctx(), log, record("late")), backend.ErrSealed)
	}
}

// fenceAmidPublishing runs DeleteIf while others publish. The backlog counted in its callback must include every accepted record.
func fenceAmidPublishing(f *fixture) {
	const publishers, limit = 4, 200
	b := f.remover()
	log := f.log(b, false, "g")
	side := backend.SideLog(log, "g", "retry")
	f.must("EnsureSideLog", backend.EnsureSideLog(f.ctx(), b, side))
	ctx := f.ctx()
	var begun, ended sync.WaitGroup
	accepted := make([]int64, publishers)
	for p := range publishers {
		mine, to := f.connect(), []string{log, side}[p%2]
		begun.Add(1)
		ended.Go(func() {
			began := sync.OnceFunc(begun.Done)
			defer began()
			for accepted[p] < limit && mine.Publish(ctx, to, record("r")) == nil {
				accepted[p]++
				began()
			}
		})
	}
	begun.Wait()
	var counted int64
	f.deleteIf(b, log, true, true, func([]string) {
		fenced := time.Now()
		for _, name := range []string{log, side} {
			lag, err := b.Lag(ctx, name, "g")
			f.must("Lag", err)
			// JetStream may briefly report too low a backlog, so count the stored records too. A reported 0 is always correct.
			if lag.Records > 0 {
				counted += max(lag.Records, f.storedBefore(b, name, fenced))
			}
		}
	})
	ended.Wait()
	for _, n := range accepted {
		counted -= n
	}
	if counted < 0 {
		f.Errorf("%d records were accepted, and deleted without having been counted", -counted)
	}
}

// storedBefore counts the records of group g that were stored before t. It returns 0 if the backend cannot browse.
func (f *fixture) storedBefore(b backend.Backend, log string, t time.Time) (n int64) {
	f.Helper()
	for d, err := range records.OfGroup(f.ctx(), b, log, "g", backend.Position{}) {
		if errors.Is(err, errors.ErrUnsupported) {
			return 0
		}
		if f.must("BrowseGroup", err); d.Stored.Before(t) {
			n++
		}
	}
	return n
}

func groupsAreListed(f *fixture) {
	b := f.remover()
	other, ok := f.connect().(backend.Lister)
	if !ok {
		f.Skip("the backend lists no groups")
	}
	log := f.log(b, false, "g")
	f.publish(b, log, "1")
	side := f.sideLog(b, log, "g", "retry")
	for _, want := range [][]string{{"g"}, nil} {
		all, err := other.Groups(f.ctx())
		f.must("Groups", err)
		if !slices.Equal(all[log], want) || all[side] != nil {
			f.Errorf("the groups are %q, and those of the side log %q; want %q, and none", all[log], all[side], want)
		}
		f.must("DeleteLog", b.DeleteLog(f.ctx(), log))
	}
}
