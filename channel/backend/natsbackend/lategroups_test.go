package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// hasConsumer reports whether the group's consumer exists on the server, bypassing the Backend's cache.
func hasConsumer(t *testing.T, b *Backend, log, group string) bool {
	t.Helper()
	e, err := b.catalog.fetch(ctxOf(t), log)
	if err != nil {
		t.Fatal(err)
	}
	_, err = b.consumerInfo(ctxOf(t), e.shard, consumer(e.Incarnation, group))
	if err != nil && !errors.Is(err, backend.ErrNotFound) {
		t.Fatal(err)
	}
	return err == nil
}

func TestAnOrderedLogHasALeaderBeforeItHasAConsumer(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), LateGroups: true})
	log := makeLog(t, b, true, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	await.For(t, "a leader", sub.order.leads)
	before, _ := sub.Term()
	if hasConsumer(t, b, log, "g") {
		t.Error("the group has a consumer before the first record")
	}
	publish(t, b, log, "1", "2")
	for _, want := range []string{"1", "2"} {
		if d := receive(t, sub); string(d.Data) != want {
			t.Errorf("received %q, want %q", d.Data, want)
		}
	}
	if after, _ := sub.Term(); after != before {
		t.Errorf("the first record changed the term from %d to %d", before, after)
	}
}

func TestAGroupGetsItsConsumerWithTheFirstRecord(t *testing.T) {
	t.Parallel()
	s := startServer(t, ServerConfig{})
	b := connectTo(t, Config{Server: s, LateGroups: true})
	log := makeLog(t, b, false, "a", "b")
	sub := subscribe(t, b, log, "a", backend.Options{})
	for _, g := range []string{"a", "b"} {
		if lag, err := b.Lag(ctxOf(t), log, g); err != nil || lag.Records != 0 {
			t.Errorf("lag of group %s before the first record: %+v, %v", g, lag, err)
		}
		if hasConsumer(t, b, log, g) {
			t.Errorf("group %s has a consumer before the first record", g)
		}
	}
	publish(t, b, log, "1")
	for _, s := range []*member{sub, subscribe(t, b, log, "b", backend.Options{})} {
		d := receive(t, s)
		if string(d.Data) != "1" {
			t.Errorf("received %q", d.Data)
		}
		ackAll(t, s, d)
	}
	// A group created later receives only the records published after it.
	if err := b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "c"}); err != nil {
		t.Fatal(err)
	}
	third := subscribe(t, b, log, "c", backend.Options{})
	publish(t, b, log, "2")
	if d := receive(t, third); string(d.Data) != "2" {
		t.Errorf("a later group received %q, want the record after it was made", d.Data)
	}
}

// A group with records survives a server restart. A group that never had a record is recreated.
func TestLateGroupsAreMadeAnewWithTheNextStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startServer(t, ServerConfig{Dir: dir})
	b := connectTo(t, Config{Server: s, LateGroups: true})
	used, quiet := makeLog(t, b, false, "g"), makeLog(t, b, false, "g")
	publish(t, b, used, "before")
	closeBackend(t, b)
	stopServer(t, s)

	b = connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: dir}), LateGroups: true})
	if _, err := b.Lag(ctxOf(t), quiet, "g"); !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("a group that got nothing: %v, want that it is gone", err)
	}
	for _, log := range []string{used, quiet} {
		if err := b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
	}
	if d := receive(t, subscribe(t, b, used, "g", backend.Options{})); string(d.Data) != "before" {
		t.Errorf("received %q, want what was stored before the restart", d.Data)
	}
	sub := subscribe(t, b, quiet, "g", backend.Options{})
	publish(t, b, quiet, "after")
	if d := receive(t, sub); string(d.Data) != "after" {
		t.Errorf("received %q", d.Data)
	}
}

// Several connections publish the first records of many logs at once, while members are still subscribing.
func TestEveryLateGroupGetsAllFirstRecords(t *testing.T) {
	t.Parallel()
	const logs, publishers = 60, 4
	groups := []string{"a", "b", "c"}
	s := startServer(t, ServerConfig{})
	var connections [publishers]*Backend
	for i := range connections {
		connections[i] = connectTo(t, Config{Server: s, LateGroups: true})
	}
	for range logs {
		log := makeLog(t, connections[0], false, groups...)
		var wg sync.WaitGroup
		for i, b := range connections {
			wg.Go(func() {
				if err := b.Publish(ctxOf(t), log, &backend.Record{Data: fmt.Append(nil, i)}); err != nil {
					t.Error(err)
				}
			})
		}
		for i, g := range groups {
			wg.Go(func() {
				sub, err := connections[i].Subscribe(ctxOf(t), log, g, backend.Options{})
				if err != nil {
					t.Error(err)
					return
				}
				defer sub.Close()
				got := make(map[string]bool)
				for len(got) < publishers {
					d, err := sub.Receive(ctxOf(t))
					if err != nil {
						t.Errorf("group %s has %d of %d records: %v", g, len(got), publishers, err)
						return
					}
					got[string(d.Data)] = true
					_ = sub.Ack(d)
				}
			})
		}
		wg.Wait()
	}
}

// subjectsTaken returns the subjects that the server's streams accept.
func subjectsTaken(t *testing.T, b *Backend) map[string]bool {
	t.Helper()
	subjects := make(map[string]bool)
	for i := range b.names.streams {
		stream, err := b.shards[i].stream(ctxOf(t))
		if err != nil {
			t.Fatal(err)
		}
		if stream != nil {
			maps.Copy(subjects, set(stream.CachedInfo().Config.Subjects))
			delete(subjects, b.names.anchorSubject(i))
		}
	}
	return subjects
}

// A log's subject is added to its stream only with the first record, so that unused logs cost nothing. Other logs' subjects may
// be added in the same update, and those logs must not lose records either.
func TestALogGetsItsSubjectWithTheFirstRecord(t *testing.T) {
	t.Parallel()
	const logs, used = 60, 20
	dir := t.TempDir()
	s := startServer(t, ServerConfig{Dir: dir})
	b := connectTo(t, Config{Server: s, LateGroups: true, Streams: 1})
	names := make([]string, logs)
	for i := range names {
		names[i] = makeLog(t, b, false, "g")
	}
	if n := len(subjectsTaken(t, b)); n != 0 {
		t.Errorf("the server takes records for %d logs, none of which has any", n)
	}
	changes := 0
	for i, before := range names[:used] {
		was := len(subjectsTaken(t, b))
		publish(t, b, before, fmt.Sprint("first of ", i))
		if now := len(subjectsTaken(t, b)); now > was {
			changes++
		}
	}
	if changes > 5 {
		t.Errorf("the server changed its list of subjects %d times for %d logs", changes, used)
	}
	closeBackend(t, b)
	stopServer(t, s)

	b = connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: dir}), LateGroups: true})
	for i, name := range names {
		if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: name}); err != nil {
			t.Fatal(err)
		}
		if err := b.EnsureGroup(ctxOf(t), name, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
		sub := subscribe(t, b, name, "g", backend.Options{})
		want := fmt.Sprint("first of ", i)
		if i >= used {
			publish(t, b, name, want)
		}
		if d := receive(t, sub); string(d.Data) != want {
			t.Errorf("log %d: received %q, want %q", i, d.Data, want)
		}
	}
}

// Publishing a log's first record must not take more work as the number of unused (Quiet) logs grows. The server compares each
// stream's subjects with those of all other streams, so unused logs must have no subjects.
func TestFirstRecordsCostNoMoreAmongManyQuietLogs(t *testing.T) {
	t.Parallel()
	var perLog [2]float64
	for i, logs := range []int{20, 200} {
		b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), LateGroups: true, Streams: 4})
		names := make([]string, logs)
		for j := range names {
			names[j] = makeLog(t, b, false, "g")
			for range 4 {
				if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: newLogName(), Quiet: true}); err != nil {
					t.Fatal(err)
				}
			}
		}
		before := requests(t, b)
		for _, name := range names {
			publish(t, b, name, "first")
		}
		perLog[i] = float64(requests(t, b)-before) / float64(logs)
		if n := len(subjectsTaken(t, b)); n != logs {
			t.Errorf("the server takes records for %d logs, want the %d that have any", n, logs)
		}
	}
	if perLog[1] > 2*perLog[0] {
		t.Errorf("%.1f requests for the first record of each of 20 logs, and %.1f for 200", perLog[0], perLog[1])
	}
}

// requests returns how many requests the server has answered.
func requests(t *testing.T, b *Backend) uint64 {
	t.Helper()
	account, err := b.js.AccountInfo(ctxOf(t))
	if err != nil {
		t.Fatal(err)
	}
	return account.API.Total
}

func TestALogThatTakesNothingGetsNoSubjectWithAnother(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), LateGroups: true, Streams: 1})
	sealed, gone, other := makeLog(t, b, false, "g"), makeLog(t, b, false, "g"), makeLog(t, b, false, "g")
	if err := b.Seal(ctxOf(t), sealed); err != nil {
		t.Fatal(err)
	}
	sub := subscribe(t, b, gone, "g", backend.Options{})
	if err := b.DeleteLog(ctxOf(t), gone); err != nil {
		t.Fatal(err)
	}
	_, err := sub.Receive(ctxOf(t))
	wantError(t, "receive from a log that was deleted", err, backend.ErrNotFound)
	publish(t, b, other, "1")
	if n := len(subjectsTaken(t, b)); n != 1 {
		t.Errorf("the server takes records for %d logs, want the one that has any", n)
	}
	wantError(t, "publish to a sealed log", b.Publish(ctxOf(t), sealed, &backend.Record{}), backend.ErrSealed)
	wantError(t, "publish to a log that is gone", b.Publish(ctxOf(t), gone, &backend.Record{}), backend.ErrNotFound)
}

// A deleted group can be recreated with the same name.
func TestALateGroupIsMadeAgainAfterItsDeletion(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), LateGroups: true})
	log := makeLog(t, b, false, "g")
	for i := range 3 {
		want := fmt.Sprint(i)
		publish(t, b, log, want)
		if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) != want {
			t.Errorf("received %q, want %q", d.Data, want)
		}
		if err := b.DeleteGroup(ctxOf(t), log, "g"); err != nil {
			t.Fatal(err)
		}
		if err := b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
	}
}

// failsOnce fails the first attempt to create a consumer, as a server does while a deleted consumer of that name is still writing.
type failsOnce struct {
	jetstream.JetStream
	failed *atomic.Bool
}

func (j failsOnce) CreateConsumer(ctx context.Context, stream string, c jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	if !j.failed.Swap(true) {
		return nil, &jetstream.APIError{Code: 500, ErrorCode: codeConsumerNotMade, Description: "rename o.dat.tmp o.dat: no such file or directory"}
	}
	return j.JetStream.CreateConsumer(ctx, stream, c)
}

func TestAConsumerThatCollidesWithItsPredecessorIsMadeAgain(t *testing.T) {
	t.Parallel()
	b := connectIdle(t, Config{Server: startServer(t, ServerConfig{})})
	var failed atomic.Bool
	b.js = failsOnce{b.js, &failed}
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "1")
	await.For(t, "the record to be counted", left(t, b, log, "g", 1))
	if !failed.Load() {
		t.Error("no consumer was refused")
	}
}

func TestSpareSubjects_LetSideLogsShareStreamChangesButNotPassAFence(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), LateGroups: true, Streams: 1})
	log, lengths := makeLog(t, b, false, "g"), map[int]bool{}
	for _, purpose := range numbered("retry-", 60) {
		_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: backend.SideLog(log, "g", purpose)})
		wantError(t, "make a side log", err, nil)
		lengths[len(subjectsTaken(t, b))] = true
	}
	if len(lengths) > 15 {
		t.Errorf("60 side logs have changed their stream %d times", len(lengths))
	}

	b = connectTo(t, b.config)
	_, err := b.SideLogs(ctxOf(t))
	wantError(t, "list side logs", err, nil)
	wantError(t, "make a side log after a restart", backend.EnsureSideLog(ctxOf(t), b, backend.SideLog(log, "g", "next")), nil)
	if n := len(subjectsTaken(t, b)); n != 61+len(b.shards[0].spares) {
		t.Errorf("the stream has %d subjects, want no spare ones of the former process", n)
	}

	_, err = b.DeleteIf(ctxOf(t), log, func([]string) (bool, error) {
		late := backend.SideLog(log, "g", "late")
		wantError(t, "make a side log behind a fence", backend.EnsureSideLog(ctxOf(t), b, late), backend.ErrSealed)
		return false, b.Publish(ctxOf(t), late, &backend.Record{})
	})
	wantError(t, "publish behind a fence", err, backend.ErrSealed)
}
