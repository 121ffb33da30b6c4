package swapbackend_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// partitioned returns a Backend that combines two separate brokers, "a" and "b".
func partitioned(t *testing.T) *swapbackend.Backend {
	t.Helper()
	b := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	for _, name := range []string{"a", "b"} {
		if err := b.Add(name, membackend.New(membackend.Options{})); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// receiveAll receives and acks n records of ns/log for group g, and returns them by partition.
func receiveAll(t *testing.T, b *swapbackend.Backend, partitions, n int) [][]string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	got := make([][]string, partitions)
	for i := range partitions {
		sub, err := b.Subscribe(ctx, backend.Partition("ns/log", i), "g", backend.Options{Window: n})
		must(t, err)
		for {
			// Stored records arrive immediately, so a short timeout is enough.
			short, end := context.WithTimeout(ctx, 100*time.Millisecond)
			d, err := sub.Receive(short)
			end()
			if err != nil {
				break
			}
			got[i] = append(got[i], d.Key+string(d.Data))
			must(t, sub.Ack(d))
		}
		must(t, sub.Close())
	}
	if all := slices.Concat(got...); len(all) != n {
		t.Errorf("received %d records, want %d", len(all), n)
	}
	return got
}

func TestPartitionsAreOneLog(t *testing.T) {
	const partitions, records = 4, 40
	b := partitioned(t)
	log := backend.Log{Name: "ns/log", Ordered: true}
	must(t, b.Set(log.Name, swapbackend.Place{Home: "a", Ordered: true, Partitions: partitions}))
	_, err := b.EnsureLog(t.Context(), log)
	must(t, err)
	must(t, b.EnsureGroup(t.Context(), log.Name, backend.Group{Name: "g"}))
	publish := func() {
		for i := range records {
			must(t, b.Publish(t.Context(), log.Name, &backend.Record{Key: fmt.Sprint("k", i%10), Data: fmt.Append(nil, "-", i)}))
		}
	}
	wantLag := func(want int64) {
		t.Helper()
		if lag, err := b.Lag(t.Context(), log.Name, "g"); err != nil || lag.Records != want || lag.Oldest.IsZero() != (want == 0) {
			t.Errorf("lag is %+v, %v; want %d records", lag, err, want)
		}
	}
	publish()
	wantLag(records)
	at := make(map[string]int) // partition by key
	used := 0
	for i, got := range receiveAll(t, b, partitions, records) {
		last := make(map[string]int)
		for _, r := range got {
			key, number := r[:2], 0
			if _, err := fmt.Sscanf(r[3:], "%d", &number); err != nil {
				t.Fatal(err)
			}
			if p, known := at[key]; known && p != i {
				t.Errorf("key %s is in partitions %d and %d", key, p, i)
			}
			if n, known := last[key]; known && number < n {
				t.Errorf("key %s: %d came after %d", key, number, n)
			}
			at[key], last[key] = i, number
		}
		if len(got) > 0 {
			used++
		}
	}
	if used < 2 {
		t.Errorf("%d partitions have records", used)
	}
	wantLag(0)
	if sides, err := b.SideLogs(t.Context()); err != nil || len(sides) > 0 {
		t.Errorf("side logs are %v, %v; want none", sides, err)
	}

	// All partitions move together.
	publish()
	for b.Place(log.Name).Home != "b" {
		next, err := b.Step(t.Context(), log, []string{"g"}, "b")
		must(t, err)
		must(t, b.Set(log.Name, next))
	}
	publish()
	receiveAll(t, b, partitions, records) // the log is ordered, so the records on backend a arrive first
	next, err := b.Step(t.Context(), log, []string{"g"}, "b")
	must(t, err)
	must(t, b.Set(log.Name, next))
	if want := (swapbackend.Place{Home: "b", Ordered: true, Partitions: partitions}); !next.Equal(want) {
		t.Errorf("it is at %+v, want %+v", next, want)
	}
	receiveAll(t, b, partitions, records)

	must(t, b.DeleteLog(t.Context(), log.Name))
	for i := range partitions {
		err := b.Publish(t.Context(), backend.Partition(log.Name, i), &backend.Record{Data: []byte("1")})
		if !errors.Is(err, backend.ErrNotFound) {
			t.Errorf("partition %d of a deleted log: %v", i, err)
		}
	}
}

// New partitions receive records only after all their groups exist.
func TestPartitionsAreAddedWhileRecordsFlow(t *testing.T) {
	b := partitioned(t)
	log := backend.Log{Name: "ns/log"}
	_, err := b.EnsureLog(t.Context(), log)
	must(t, err)
	must(t, b.EnsureGroup(t.Context(), log.Name, backend.Group{Name: "g"}))
	publish := func(n int) {
		for range n {
			must(t, b.Publish(t.Context(), log.Name, &backend.Record{Data: []byte("1")}))
		}
	}
	publish(50)
	must(t, b.Set(log.Name, swapbackend.Place{Home: "a", Growing: 3}))
	publish(50)
	_, err = b.EnsureLog(t.Context(), log)
	must(t, err)
	must(t, b.EnsureGroup(t.Context(), log.Name, backend.Group{Name: "g"}))
	publish(50)
	must(t, b.Set(log.Name, swapbackend.Place{Home: "a", Partitions: 3}))
	publish(300)
	got := receiveAll(t, b, 3, 450)
	if len(got[0]) < 200 || len(got[1]) < 50 || len(got[2]) < 50 {
		t.Errorf("partitions have %d, %d and %d records", len(got[0]), len(got[1]), len(got[2]))
	}
}
