//go:build unix

package socket

import "syscall"

// limit returns the process's file descriptor limit, or 0 if it is unknown.
func limit() uint64 {
	var r syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r) != nil {
		return 0
	}
	return uint64(r.Cur) // the type of Cur varies by platform
}
