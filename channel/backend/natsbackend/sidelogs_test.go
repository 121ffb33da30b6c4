package natsbackend

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func makeSideLog(t testing.TB, b *Backend, log, purpose string) string {
	t.Helper()
	name := backend.SideLog(log, "g", purpose)
	if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: name}); err != nil {
		t.Fatal(err)
	}
	return name
}

func wantSideLogs(t testing.TB, b *Backend, want ...string) {
	t.Helper()
	got, err := b.SideLogs(ctxOf(t))
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("side logs are\n%q, want\n%q", got, want)
	}
}

// Every process lists the side logs every few seconds, so listing must stay cheap even with thousands of logs.
func TestListingSideLogsAsksOnlyForWhatIsNew(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, false)
	var all []string
	for _, purpose := range numbered("retry-", 20) {
		makeLog(t, b, false)
		all = append(all, makeSideLog(t, b, log, purpose))
	}
	wantSideLogs(t, b, all...)
	await.For(t, "a listing with one request", func() error { // retry, because background requests are counted too
		before := b.nc.Stats().OutMsgs
		wantSideLogs(t, b, all...)
		if n := b.nc.Stats().OutMsgs - before; n != 1 {
			return fmt.Errorf("%d requests", n)
		}
		return nil
	})
}

func TestSideLogsAreListedAnewOverAnotherConnection(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, false)
	kept, gone := makeSideLog(t, b, log, "kept"), makeSideLog(t, b, log, "gone")
	wantSideLogs(t, b, kept, gone)
	// Simulate reconnecting to a broker that lacks one of the entries, as after a restore from backup.
	e, err := b.catalog.read(ctxOf(t), gone)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.catalog.stream.DeleteMsg(ctxOf(t), e.revision); err != nil {
		t.Fatal(err)
	}
	if err := b.nc.ForceReconnect(); err != nil {
		t.Fatal(err)
	}
	await.For(t, "another connection", func() error {
		if !b.side.doubt.Load() {
			return errors.New("not yet")
		}
		return nil
	})
	wantSideLogs(t, b, kept)
}

// An older release knows no side logs, and deletes only the main log. The orphaned side log must be cleaned up.
func TestASideLogWhoseLogIsGoneGoesToo(t *testing.T) {
	t.Parallel()
	s := startServer(t, ServerConfig{})
	b := connectTo(t, Config{Server: s})
	log := makeLog(t, b, false)
	side := makeSideLog(t, b, log, "retry")
	e, err := b.catalog.read(ctxOf(t), log)
	if err != nil {
		t.Fatal(err)
	}
	e.State = deleted
	if _, err := b.catalog.write(ctxOf(t), e); err != nil {
		t.Fatal(err)
	}
	wantSideLogs(t, connectTo(t, Config{Server: s}))
	wantError(t, "Publish", b.Publish(ctxOf(t), side, &backend.Record{}), backend.ErrNotFound)
}

// A recreated log must not inherit the side log that an older release left behind when it deleted the original log.
func TestASideLogIsNotTheNextLogs(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, false)
	side := makeSideLog(t, b, log, "retry")
	was, err := b.catalog.read(ctxOf(t), side)
	if err != nil {
		t.Fatal(err)
	}
	e, err := b.catalog.read(ctxOf(t), log)
	if err != nil {
		t.Fatal(err)
	}
	e.Incarnation = newIncarnation()
	if _, err := b.catalog.write(ctxOf(t), e); err != nil {
		t.Fatal(err)
	}
	makeSideLog(t, b, log, "retry")
	now, err := b.catalog.read(ctxOf(t), side)
	if err != nil || now.Incarnation == was.Incarnation || now.Of != e.Incarnation {
		t.Errorf("the side log is %+v, %v, as that of the log before", now, err)
	}
	wantNothingOf(t, b, was)
	wantSideLogs(t, b, side)
}

// Only the broker's capacity limits the length of a log. Earlier releases set a per-log limit on their streams, so that limit
// must be removed when a log first reaches it.
func TestALogHasNoMostRecords(t *testing.T) {
	t.Parallel()
	const most, more = 10, 30
	s := startServer(t, ServerConfig{})
	before := connectTo(t, Config{Server: s, Streams: 1, MaxRecordsPerLog: most})
	log := makeLog(t, before, false, "g")
	side := makeSideLog(t, before, log, "retry-4h")
	publishN := func(b *Backend, log string, n int) (err error) {
		for range n {
			err = errors.Join(err, b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("x")}))
		}
		return err
	}
	if err := publishN(before, side, most); err != nil {
		t.Fatal(err)
	}
	wantError(t, "Publish beyond a bound that somebody chose", publishN(before, side, 1), backend.ErrFull)
	b := connectTo(t, Config{Server: s})
	for _, log := range []string{log, side} {
		if err := publishN(b, log, more); err != nil {
			t.Fatalf("publish to %s: %v", log, err)
		}
	}
	await.For(t, "records of the side log", left(t, b, side, "g", most+more))
}
