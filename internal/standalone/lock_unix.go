//go:build !windows

package standalone

import (
	"os"
	"syscall"
)

// errLocked means that another process holds the lock.
const errLocked = syscall.EWOULDBLOCK

// lock acquires an exclusive lock on f, without blocking. The lock lasts until f is closed.
func lock(f *os.File) error {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

// closeLocked releases the lock and closes f. Closing alone is not enough, because a child process that is just being started has
// a copy of the descriptor.
func closeLocked(f *os.File) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // on failure, closing the last descriptor releases the lock
	f.Close()
}
