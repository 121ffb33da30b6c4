package freeport

import (
	"net"
	"syscall"
)

// release frees the port of l at once. Close alone would not: a process that was forked meanwhile has a copy of the socket, which
// keeps listening until that process runs its program.
func release(l net.Listener) {
	if raw, err := l.(*net.TCPListener).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RD) })
	}
	l.Close()
}
