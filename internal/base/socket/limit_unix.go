//go:build unix

package socket

import "syscall"

// limit returns how many descriptors the process may have. 0: it is not known.
func limit() uint64 {
	var r syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r) != nil {
		return 0
	}
	return uint64(r.Cur) // its type differs by platform
}
