package standalone

import (
	"os"

	"golang.org/x/sys/windows"
)

// errLocked means that another process holds the lock.
const errLocked = windows.ERROR_LOCK_VIOLATION

// lock acquires an exclusive lock on f, without blocking. The lock lasts until f is closed.
func lock(f *os.File) error {
	const how = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	return windows.LockFileEx(windows.Handle(f.Fd()), how, 0, 1, 0, new(windows.Overlapped))
}

func closeLocked(f *os.File) { f.Close() }
