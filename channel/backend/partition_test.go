package backend_test

import (
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

func TestPartitionsAreNamedAfterTheirLog(t *testing.T) {
	t.Parallel()
	const log = "ns/c"
	if p := backend.Partition(log, 0); p != log || backend.IsPartition(p) {
		t.Errorf("partition 0 is %q, want the log itself", p)
	}
	p := backend.Partition(log, 11)
	if !backend.IsPartition(p) || backend.MainLog(p) != log {
		t.Errorf("partition 11 is %q, which belongs to %q", p, backend.MainLog(p))
	}
	if side := backend.SideLog(log, "uid", "retry-1m"); backend.IsPartition(side) {
		t.Errorf("%q counts as a partition", side)
	}
}

func TestPartitionOfARecord(t *testing.T) {
	t.Parallel()
	// These values are fixed, because all processes and releases must map a key to the same partition.
	for key, want := range map[string]int{"a": 4, "customer-17": 8, "č": 5} {
		if got := backend.PartitionOf(&backend.Record{Key: key, Dedup: "1"}, true, 12); got != want {
			t.Errorf("key %q is in partition %d of 12, want %d", key, got, want)
		}
	}
	const n, records = 12, 12_000
	for name, of := range map[string]func(i int) (*backend.Record, bool){
		"by key":           func(i int) (*backend.Record, bool) { return &backend.Record{Key: fmt.Sprint("k", i), Dedup: "1"}, true },
		"keys of no order": func(i int) (*backend.Record, bool) { return &backend.Record{Key: "hot", Dedup: fmt.Sprint(i)}, false },
		"without a key":    func(i int) (*backend.Record, bool) { return &backend.Record{Dedup: fmt.Sprint(i)}, true },
		"without a name":   func(int) (*backend.Record, bool) { return &backend.Record{}, true },
	} {
		counts := make([]int, n)
		for i := range records {
			r, ordered := of(i)
			at := backend.PartitionOf(r, ordered, n)
			if r.Dedup != "" && backend.PartitionOf(r, ordered, n) != at {
				t.Fatalf("%s: a record stored once more goes elsewhere", name)
			}
			counts[at]++
		}
		for i, c := range counts {
			if c < records/n*3/4 || c > records/n*5/4 {
				t.Errorf("%s: partition %d gets %d of %d records", name, i, c, records)
			}
		}
	}
}
