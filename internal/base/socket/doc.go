// Package socket provides helpers for TCP connections: cheap reads, writes and deadlines, reading responses that arrive before
// the request is complete, and waiting out a shortage of file descriptors.
//
// TCP makes its system calls without notifying Go's scheduler, which assumes that every call may block. If one takes over 20 µs,
// as a write to a local peer does, a monitor thread hands the processor to another thread and keeps polling every 20 µs. That is
// wasted on non-blocking sockets. TCP falls back to net.TCPConn on systems other than 64-bit Linux, and under the race detector,
// which relies on the standard calls to order a read after its write.
package socket
