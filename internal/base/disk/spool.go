// Package disk reports disk usage, and provides a Spool that briefly holds data too large for memory on the local disk.
//
// Spool files are unlinked and never synced. The OS frees them when the process dies, and most never leave the page cache. They
// must therefore never be the only way to get the data.
package disk

import (
	"os"
	"runtime"
	"strings"
	"sync/atomic"
)

// prefix begins the name of each spool file. The files are unlinked right after they are created.
const prefix = ".spool-"

// diskShare limits a Spool to a quarter of the free disk space, because the event or payload store may use the same disk.
const diskShare = 4

// Spool is a directory of temporary files with a limited total size. It is safe for concurrent use.
type Spool struct {
	dir            string
	capacity, used atomic.Int64
	misses         atomic.Uint64
}

// NewSpool returns a Spool with zero capacity; see SetRoom. If dir is "", the capacity always stays zero.
func NewSpool(dir string) *Spool {
	entries, _ := os.ReadDir(dir) // ignore the error: without the directory, Create fails and counts that in Misses
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			_ = os.Remove(dir + "/" + e.Name()) // best effort: leftover files are empty
		}
	}
	return &Spool{dir: dir}
}

// SetRoom sets the capacity in bytes. Existing files are not affected.
func (s *Spool) SetRoom(bytes int64) {
	if s.dir != "" && runtime.GOOS != "windows" { // Windows cannot unlink an open file
		s.capacity.Store(max(0, bytes))
	}
}

// Room returns the effective capacity: the value given to SetRoom, or less if the disk is nearly full.
func (s *Spool) Room() int64 {
	_, free, _ := Space(s.dir) // 0 if the folder is missing
	return min(s.capacity.Load(), (free+s.Used())/diskShare)
}

// Used returns the bytes that files occupy or have reserved.
func (s *Spool) Used() int64 { return s.used.Load() }

// Misses returns how often spooling failed for lack of space or because of a disk error.
func (s *Spool) Misses() uint64 { return s.misses.Load() }

// Create returns a new file, or nil if there is no space. It reserves length bytes; pass a negative length if the size is unknown. The file
// may grow only until the spool is 1/share full, which leaves space for other files. The caller must release the file.
func (s *Spool) Create(length, share int64) *SpoolFile {
	if s.capacity.Load() == 0 {
		return nil
	}
	f := &SpoolFile{spool: s, limit: s.Room() / share, users: 1}
	f.changed.L = &f.mu
	if f.reserve(max(length, 1)) {
		var err error
		if f.file, err = os.CreateTemp(s.dir, prefix); err == nil {
			_ = os.Remove(f.file.Name()) // if this fails, the next NewSpool removes the file
			return f
		}
	}
	s.used.Add(-f.reserved)
	s.misses.Add(1)
	return nil
}
