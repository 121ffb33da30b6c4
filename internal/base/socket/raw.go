//go:build linux && (amd64 || arm64) && !race

package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// maxRaw limits the bytes per raw system call, because the garbage collector has to wait for the call to return.
const maxRaw = 64 << 10

// TCP is a net.TCPConn that reads and writes with raw system calls. It returns the same errors.
type TCP struct {
	*net.TCPConn
	raw     syscall.RawConn
	in, out transfer
}

// transfer holds the state of a read or write in progress.
type transfer struct {
	mu    sync.Mutex
	bytes []byte
	done  int
	errno syscall.Errno
	try   func(fd uintptr) (over bool) // the RawConn callback, stored here to avoid allocating a closure per call
}

// Of returns c as a TCP.
func Of(c *net.TCPConn) *TCP {
	t := &TCP{TCPConn: c}
	t.raw, _ = c.SyscallConn() // fails only for a nil connection
	t.in.try, t.out.try = t.in.receive, t.out.send
	return t
}

// Read implements net.Conn.
func (c *TCP) Read(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxRaw {
		return c.TCPConn.Read(p)
	}
	n, err := c.run(&c.in, "read", syscall.RawConn.Read, p)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (c *TCP) Write(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxRaw {
		return c.TCPConn.Write(p)
	}
	return c.run(&c.out, "write", syscall.RawConn.Write, p)
}

func (c *TCP) run(t *transfer, op string, whenReady func(syscall.RawConn, func(uintptr) bool) error, p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes, t.done, t.errno = p, 0, 0
	err := whenReady(c.raw, t.try)
	t.bytes = nil
	switch {
	case err != nil:
		err = errors.Unwrap(err) // drop RawConn's OpError, which has the wrong operation name
	case t.errno != 0:
		err = os.NewSyscallError(op, t.errno)
	default:
		return t.done, nil
	}
	return t.done, &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (t *transfer) receive(fd uintptr) (over bool) { return t.call(syscall.SYS_RECVFROM, fd, 0) }

func (t *transfer) send(fd uintptr) (over bool) {
	for t.done < len(t.bytes) && t.errno == 0 {
		if !t.call(syscall.SYS_SENDTO, fd, syscall.MSG_NOSIGNAL) {
			return false
		}
	}
	return true
}

// call makes one system call to transfer the remaining bytes. It returns false if the socket is not ready.
func (t *transfer) call(trap, fd, flags uintptr) bool {
	for rest := t.bytes[t.done:]; ; {
		n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(len(rest)), flags|syscall.MSG_DONTWAIT, 0, 0)
		switch errno {
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
			return false
		case 0:
			t.done += int(n)
		}
		t.errno = errno
		return true
	}
}
