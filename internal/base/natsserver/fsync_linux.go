package natsserver

import (
	"os"
	"syscall"
	_ "unsafe" // for go:linkname
)

// fsync is f.Sync, but gives the goroutine's processor to other goroutines first. With f.Sync the runtime does that only
// once it notices the wait, so two streams that sync leave a store with two processors idle meanwhile.
func fsync(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	errno := syscall.EINTR
	for errno == syscall.EINTR {
		if raw.Control(func(fd uintptr) { errno = fsyncWithoutProcessor(fd) }) != nil {
			return os.ErrClosed // its only reason to fail
		}
	}
	if errno != 0 {
		return &os.PathError{Op: "sync", Path: f.Name(), Err: errno}
	}
	return nil
}

// Without a processor the stack cannot grow, and the race detector cannot be called.
//
//go:nosplit
//go:norace
func fsyncWithoutProcessor(fd uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall6(syscall.SYS_FSYNC, fd, 0, 0, 0, 0, 0)
	exitsyscall()
	return errno
}

// The runtime promises to keep these two (go.dev/issue/67401).

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
