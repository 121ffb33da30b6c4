package natsbackend

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func purgeCatalog(t *testing.T, b *Backend) {
	t.Helper()
	if err := b.catalog.stream.Purge(ctxOf(t)); err != nil {
		t.Fatal(err)
	}
}

func TestRecordsOutliveAPurgeOfTheCatalog(t *testing.T) {
	t.Parallel()
	var said testlog.Buffer
	url := "nats://" + brokertest.Start(t).Address
	maker := connectTo(t, Config{URL: url, Streams: 3})
	log, quietLog := makeLog(t, maker, false, "g"), newLogName()
	if _, err := maker.EnsureLog(ctxOf(t), backend.Log{Name: quietLog, Quiet: true, Groups: &backend.Groups{{Name: "g"}}}); err != nil {
		t.Fatal(err)
	}
	parts, letters := backend.SideLog(log, "g", "parts"), backend.SideLog(log, "g", "dead-letters")
	for _, side := range []string{parts, letters} {
		if err := backend.EnsureSideLog(ctxOf(t), maker, side); err != nil {
			t.Fatal(err)
		}
	}
	publish(t, maker, letters, "before")
	closeBackend(t, maker)

	b := connectTo(t, Config{URL: url, Logger: said.Logger()})
	if _, err := b.SideLogs(ctxOf(t)); err != nil { // b learns of the dead letter log only from this listing
		t.Fatal(err)
	}
	idle := subscribe(t, b, quietLog, "g", backend.Options{})
	publish(t, b, log, "before")
	publish(t, b, parts, "before")
	purgeCatalog(t, b)
	publish(t, b, log, "after")
	publish(t, b, parts, "after")
	awaitLogged(t, &said, "the catalog was purged")
	publish(t, b, quietLog, "first")
	wantReceived(t, idle, "first")
	closeBackend(t, b)

	next := connectTo(t, Config{URL: url})
	wantReceived(t, subscribe(t, next, log, "g", backend.Options{}), "before", "after")
	wantReceived(t, subscribe(t, next, parts, "g", backend.Options{}), "before", "after")
	wantReceived(t, subscribe(t, next, letters, "g", backend.Options{}), "before")
}

// A deleted log's catalog entry expires. A process that missed the deletion must not take that for a purge and restore the entry.
func TestOnlyALogThatItsStreamStillHasIsRestored(t *testing.T) {
	t.Parallel()
	c := Config{URL: "nats://" + brokertest.Start(t).Address}
	b, other := connectIdle(t, c), connectIdle(t, c)
	kept, deleted := makeLog(t, b, false, "g"), makeLog(t, b, false, "g")
	publish(t, b, kept, "1")
	if err := other.DeleteLog(ctxOf(t), deleted); err != nil {
		t.Fatal(err)
	}
	purgeCatalog(t, other)
	await.For(t, "the log that was kept", left(t, b, kept, "g", 1))
	wantError(t, "Publish to the deleted log", b.Publish(ctxOf(t), deleted, &backend.Record{}), backend.ErrNotFound)
}

func TestAMemberEndsIfItsLogIsMadeAnewAfterAPurge(t *testing.T) {
	t.Parallel()
	c := Config{URL: "nats://" + brokertest.Start(t).Address}
	b := connectIdle(t, c)
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	purgeCatalog(t, b)
	started := connectTo(t, c)
	if _, err := started.EnsureLog(ctxOf(t), backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}}); err != nil {
		t.Fatal(err)
	}
	b.running.Go(b.watchLosses)
	_, err := sub.Receive(ctxOf(t))
	wantError(t, "Receive", err, backend.ErrLost)
	publish(t, b, log, "new")
	wantReceived(t, subscribe(t, started, log, "g", backend.Options{}), "new")
}
