//go:build !windows

package standalone

import (
	"os"
	"syscall"
)

// errLocked says that another process has the lock.
const errLocked = syscall.EWOULDBLOCK

// lock takes f for this process, until it is closed.
func lock(f *os.File) error {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

// closeLocked gives up the lock and closes f. Closing is not enough: a child process that is just being started
// has a copy of f.
func closeLocked(f *os.File) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // if it fails, the lock ends with the last copy
	f.Close()
}
