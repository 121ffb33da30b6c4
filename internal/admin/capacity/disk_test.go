package capacity

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestTheDiskIsCounted(t *testing.T) {
	t.Parallel()
	on := func(d Disk, channels int) *Plan {
		return plan(t, load(func(l *Load) { l.Events, l.Channels, l.Zones, l.Copies, l.Disk = 5000, channels, 1, 1, d }))
	}
	if p := on(Disk{}, 2000); p.Disk != nil || p.Brokers.Number != 1 {
		t.Errorf("without syncs: %+v", p)
	}
	// One flow writes to one stream, which can do at most 1000 syncs of 1 ms per second. So the disk is not the bottleneck.
	if p := on(DefaultDisk, 5); p.DiskBound || p.Disk.Syncs < 500 || p.Disk.Syncs > 1020 || p.Disk.Wait < time.Millisecond {
		t.Errorf("one busy flow: %+v", p.Disk)
	}
	// With many flows, events are spread over all streams and rarely share a sync. So the disk becomes the bottleneck.
	if p := on(DefaultDisk, 2000); !p.DiskBound || p.Disk.Syncs > Busy*DefaultDisk.Syncs || p.Disk.Wait <= 2*time.Millisecond {
		t.Errorf("400 flows: %d brokers, %+v", p.Brokers.Number, p.Disk)
	}
	if p := on(Disk{Sync: time.Millisecond, Bytes: 1 << 20}, 5); !p.DiskBound || p.Disk.Bytes > Busy*(1<<20) {
		t.Errorf("a disk of 1 MiB/s: %d brokers, %+v", p.Brokers.Number, p.Disk)
	}
	embedded := load(func(l *Load) { l.Broker, l.Events, l.Disk = Embedded, 3000, Disk{Sync: time.Millisecond, Syncs: 100} })
	if _, err := embedded.Plan(); !errors.Is(err, ErrTooMuch) || !strings.Contains(err.Error(), "syncs a second") {
		t.Errorf("one process with too slow a disk: %v", err)
	}
	embedded.Events, embedded.Size, embedded.Disk = 100, 1<<20, Disk{Sync: time.Millisecond, Bytes: 10 << 20}
	if _, err := embedded.Plan(); !errors.Is(err, ErrTooMuch) || !strings.Contains(err.Error(), "MiB a second") {
		t.Errorf("one process whose payloads are too much for its disk: %v", err)
	}
}
