package capacity

import (
	"fmt"
	"math"
	"time"
)

// The model of a store's disk is calculated from how the store syncs (docs/design/jetstream.md), not measured.
const (
	// streams is how many streams the logs are spread over. They sync side by side.
	streams = 64
	// Writes a second of a busy consumer's position, two syncs each: in a store of one pod, and in a store of three.
	positionsAlone, positionsCopied = 1, 10
	// slowSync is how long a sync may take on a busy disk before the plan has more disks.
	slowSync = 20 * time.Millisecond
)

// Limits on a Disk.
const (
	maxSync  = 10 * time.Second
	maxSyncs = 1e8
	maxBytes = 1 << 40
)

// Disk is that of each NATS broker, or of the embedded store, which has an event on it before the 202. With the zero
// Disk, nothing is synced.
type Disk struct {
	// Sync is how long a sync takes.
	Sync time.Duration `json:"syncNanoseconds,omitempty"`
	// Syncs and Bytes are how many it takes a second; 0: any number.
	Syncs float64 `json:"syncsPerSecond,omitempty"`
	Bytes int64   `json:"bytesPerSecond,omitempty"`
}

// DefaultDisk is a cloud's usual volume, such as gp3 on AWS.
var DefaultDisk = Disk{Sync: time.Millisecond, Syncs: 3000, Bytes: 125 << 20}

// DiskUse is the work of the disks.
type DiskUse struct {
	// Syncs a second, of each disk.
	Syncs float64 `json:"syncsPerSecond"`
	// Bytes a second, to each disk.
	Bytes float64 `json:"bytesPerSecond"`
	// Wait is how long an event waits for syncs on its whole way.
	Wait time.Duration `json:"waitNanoseconds"`
}

func (l *Load) syncs() bool { return l.Disk.Sync > 0 && l.Broker != Kafka }

// diskUse returns the work of each of so many disks. A disk that allows too few syncs makes each take longer, and then
// more records share one.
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

// allDisks returns the work of all disks together, if a sync takes so long.
func (l *Load) allDisks(sync time.Duration) DiskUse {
	records, logs := l.Events*float64(l.writes()), float64(l.Channels/l.Steps*l.writes())
	// All records that come to a file during one sync share the next.
	shared := func(files, most float64) float64 { return records / (1 + records/files/most) }
	most, used := 1/sync.Seconds(), min(logs, streams)
	copied, positions := l.Copies > 1 && l.Broker != Embedded, float64(positionsAlone)
	if copied {
		positions = positionsCopied
	}
	u := DiskUse{Syncs: shared(used, most) + 2*shared(logs, positions), Bytes: records * float64(l.Size)}
	// On a busy stream a record waits for the rest of one sync, and for its own.
	u.Wait = time.Duration(float64(l.writes()) * float64(sync) * (1 + shared(used, most)/used/most/2))
	switch {
	case l.Size > inLog && l.Broker == Embedded: // each payload is a file on the same disk, synced before its folder
		u.Syncs, u.Wait = u.Syncs+2*records, u.Wait+2*time.Duration(l.writes())*sync
	case l.Size > inLog:
		u.Bytes = 0 // the payload store gets them
	}
	if copied {
		// Each consumer has a Raft log of deliveries and acks, and each record is in its stream's as well.
		u.Syncs = (u.Syncs + 2*shared(logs, most)) * float64(l.Copies)
		u.Bytes *= 2 * float64(l.Copies)
	}
	return u
}

// disks returns how many disks the load keeps busy, each up to Busy.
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

// neededDisk describes one disk that would carry the load, by what the given one lacks.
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
	of := func(most float64, text string) string {
		if most == 0 {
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
