// Package disk keeps data that is too large for memory on the process's own disk, for a moment.
//
// Its files have no names and are never synced: the system frees them when the process dies, and most never leave the
// page cache. So they must never be the only way to get the data.
package disk

import (
	"os"
	"runtime"
	"strings"
	"sync/atomic"
)

// prefix begins the name that a file has between its creation and the next system call.
const prefix = ".spool-"

// diskShare is the part of a disk's free space that a Spool may take. A store may need the same disk.
const diskShare = 4

// Spool is a folder with a limited room. Its methods may be called from any goroutine.
type Spool struct {
	dir        string
	room, used atomic.Int64
	misses     atomic.Uint64
}

// NewSpool returns a Spool without room. If dir is "", it never has any.
func NewSpool(dir string) *Spool {
	entries, _ := os.ReadDir(dir) // Create counts a missing folder
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			_ = os.Remove(dir + "/" + e.Name()) // it is empty
		}
	}
	return &Spool{dir: dir}
}

// SetRoom limits the bytes of all files. Existing files stay.
func (s *Spool) SetRoom(bytes int64) {
	if s.dir != "" && runtime.GOOS != "windows" { // there an open file keeps its name
		s.room.Store(max(0, bytes))
	}
}

// Room returns the limit of Used, which is lower than that of SetRoom on a full disk.
func (s *Spool) Room() int64 {
	_, free, _ := Space(s.dir) // 0 if the folder is missing
	return min(s.room.Load(), (free+s.Used())/diskShare)
}

// Used returns the bytes that files have, or have reserved.
func (s *Spool) Used() int64 { return s.used.Load() }

// Misses returns how often data has found no room, or a disk that fails.
func (s *Spool) Misses() uint64 { return s.misses.Load() }

// Create returns a file for length bytes, or nil if there is no room. An unknown length is negative. The file takes no
// room while more than 1/share of the room would be used. It must be released.
func (s *Spool) Create(length, share int64) *SpoolFile {
	if s.room.Load() == 0 {
		return nil
	}
	f := &SpoolFile{spool: s, most: s.Room() / share, users: 1}
	f.changed.L = &f.mu
	if f.reserve(max(length, 1)) {
		var err error
		if f.file, err = os.CreateTemp(s.dir, prefix); err == nil {
			_ = os.Remove(f.file.Name()) // or else the next New does
			return f
		}
	}
	s.used.Add(-f.reserved)
	s.misses.Add(1)
	return nil
}
