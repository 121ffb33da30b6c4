package natsbackend

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// diskInterval is how often free space is measured. disk.reserve must be larger than what can be written in this time.
const diskInterval = 250 * time.Millisecond

// maxReserve is how many bytes of the disk we keep free so that events in flight can finish. On a small disk we keep 10% free.
const maxReserve = 64 << 20

// disk tracks the free space of an embedded server. After one failed write the server accepts nothing until it is restarted, so
// records must be rejected before the disk is full.
type disk struct {
	dir     string
	reserve int64 // new events are rejected when free space drops to this many bytes
	free    atomic.Int64
}

func newDisk(dir string) *disk {
	d := &disk{dir: dir}
	if size, _, err := space(dir); err == nil {
		d.reserve = min(maxReserve, size/10)
	}
	d.measure()
	return d
}

// measure updates d.free. Free space is treated as unlimited if the file system does not report it.
func (d *disk) measure() {
	_, free, err := space(d.dir)
	if err != nil {
		free = 1 << 62
	}
	d.free.Store(free)
}

// checkSpace returns ErrFull unless the free space exceeds the given number of bytes.
func (d *disk) checkSpace(reserve int64) error {
	if free := d.free.Load(); free <= reserve {
		return fmt.Errorf("%d bytes left on the disk of %s, %d are kept free: %w",
			free, d.dir, reserve, backend.ErrFull)
	}
	return nil
}

// outside returns ErrFull if there is no space for new incoming events.
func (d *disk) outside() error { return d.checkSpace(d.reserve) }

// inside is the disk space check for events that are already inside a flow, such as replies and dead letters. They may use part of the
// reserved space, because storing them lets earlier records be acked.
func (d *disk) inside() error { return d.checkSpace(d.reserve / 3) }
