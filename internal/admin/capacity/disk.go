package capacity

import (
	"fmt"
	"math"
	"time"
)

// The model of a store's disk is calculated from how the store syncs (docs/design/jetstream.md), not measured.
const (
	// streams is the number of JetStream streams that the logs are spread over. Streams sync to disk concurrently.
	streams = 64
	// How often per second JetStream saves a busy consumer's offset: on one server, and with replication. Each save takes two fsyncs.
	positionsAlone, positionsCopied = 1, 10
	// slowSync is the longest acceptable sync on a busy disk. Beyond it, the plan adds disks.
	slowSync = 20 * time.Millisecond
)

// Limits on a Disk.
const (
	maxSync  = 10 * time.Second
	maxSyncs = 1e8
	maxBytes = 1 << 40
)

// Disk describes the disk of each NATS broker, or of the embedded store. Events are synced to it before the sender gets a 202.
// The zero Disk means that nothing is synced.
type Disk struct {
	// Sync is how long a sync takes.
	Sync time.Duration `json:"syncNanoseconds,omitempty"`
	// Syncs and Bytes are the disk's limits per second. Zero means unlimited.
	Syncs float64 `json:"syncsPerSecond,omitempty"`
	Bytes int64   `json:"bytesPerSecond,omitempty"`
}

// DefaultDisk is a typical cloud volume, such as gp3 on AWS.
var DefaultDisk = Disk{Sync: time.Millisecond, Syncs: 3000, Bytes: 125 << 20}

// DiskUse is the predicted load on the disks.
type DiskUse struct {
	// Syncs is the number of syncs per second on each disk.
	Syncs float64 `json:"syncsPerSecond"`
	// Bytes is the number of bytes written per second to each disk.
	Bytes float64 `json:"bytesPerSecond"`
	// Wait is the total time that an event waits for syncs across its flow.
	Wait time.Duration `json:"waitNanoseconds"`
}

func (l *Load) syncs() bool { return l.Disk.Sync > 0 && l.Broker != Kafka }

// diskUse returns the load per disk when the writes are spread over the given number of disks. On an overloaded disk each fsync takes
// longer, so it covers more records and fewer fsyncs are needed. The loop models this: it raises the fsync time until the disk keeps up.
func (l *Load) diskUse(disks int) *DiskUse {
	for sync := l.Disk.Sync; ; sync = min(sync+sync/16+1, l.slowestSync()) {
		u := l.allDisks(sync)
		u.Syncs, u.Bytes = u.Syncs/float64(disks), u.Bytes/float64(disks)
		if l.Disk.Syncs == 0 || u.Syncs <= Busy*l.Disk.Syncs || sync == l.slowestSync() {
			return &u
		}
	}
}

func (l *Load) slowestSync() time.Duration { return max(l.Disk.Sync, slowSync) }

// allDisks returns the combined load on all disks, given the duration of one sync.
func (l *Load) allDisks(sync time.Duration) DiskUse {
	records, logs := l.Events*float64(l.writes()), float64(l.Channels/l.Steps*l.writes())
	// shared estimates the total fsyncs per second if the records are spread evenly over some files. Each file can be synced at most
	// maxRate times a second. All records that arrive during one fsync are covered by the next (group commit).
	shared := func(files, maxRate float64) float64 { return records / (1 + records/files/maxRate) }
	maxRate, used := 1/sync.Seconds(), min(logs, streams)
	copied, positions := l.Copies > 1 && l.Broker != Embedded, float64(positionsAlone)
	if copied {
		positions = positionsCopied
	}
	u := DiskUse{Syncs: shared(used, maxRate) + 2*shared(logs, positions), Bytes: records * float64(l.Size)}
	// A write waits for its own fsync. If another fsync is running, it first waits for that to end: half an fsync on average.
	u.Wait = time.Duration(float64(l.writes()) * float64(sync) * (1 + shared(used, maxRate)/used/maxRate/2))
	switch {
	case l.Size > inLog && l.Broker == Embedded: // large payloads are files on this disk; add two syncs each, for file and folder
		u.Syncs, u.Wait = u.Syncs+2*records, u.Wait+2*time.Duration(l.writes())*sync
	case l.Size > inLog:
		u.Bytes = 0 // large events are written to the payload store instead
	}
	if copied {
		// Replication adds Raft logs. Each consumer syncs one for its deliveries and acks, and each replica writes every record twice.
		u.Syncs = (u.Syncs + 2*shared(logs, maxRate)) * float64(l.Copies)
		u.Bytes *= 2 * float64(l.Copies)
	}
	return u
}

// disks returns how many disks the load needs at the target utilisation, Busy.
func (l *Load) disks() (n float64) {
	if !l.syncs() {
		return 0
	}
	all := l.allDisks(l.slowestSync())
	if l.Disk.Syncs > 0 {
		n = all.Syncs / l.Disk.Syncs
	}
	if l.Disk.Bytes > 0 {
		n = max(n, all.Bytes/float64(l.Disk.Bytes))
	}
	return n / Busy
}

// neededDisk describes the sync rate or throughput that a single disk would need, compared with the configured disk.
func (l *Load) neededDisk() string {
	all := l.allDisks(l.slowestSync())
	if syncs := all.Syncs / Busy; l.Disk.Syncs > 0 && syncs > l.Disk.Syncs {
		return fmt.Sprintf("%s syncs a second, not %s", inDigits(math.Ceil(syncs)), inDigits(l.Disk.Syncs))
	}
	return fmt.Sprintf("%s a second, not %s", inBytes(all.Bytes/Busy), inBytes(float64(l.Disk.Bytes)))
}

// diskText returns the lines about the disks.
func (p *Plan) diskText() string {
	d, u := &p.Load.Disk, p.Disk
	if u == nil {
		return wrapped("No write waits for a disk: a loss of power can lose accepted events.", "")
	}
	of := func(maxRate float64, text string) string {
		if maxRate == 0 {
			return ""
		}
		return " of " + text
	}
	text := fmt.Sprintf("Each disk does %s%s syncs/s, and takes %s%s a second. An event waits %s ms for syncs.",
		rounded(math.Ceil(u.Syncs)), of(d.Syncs, inDigits(d.Syncs)), inBytes(u.Bytes), of(float64(d.Bytes), inBytes(float64(d.Bytes))), rounded(u.Wait.Seconds()*1e3))
	if p.DiskBound {
		text += " The disks decide the number of brokers: with faster ones, fewer do."
	}
	return wrapped(text, "")
}
