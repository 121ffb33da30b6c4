// Package socket provides helpers for TCP connections: cheap reads, writes and deadlines, reading responses that arrive before
// the request is complete, noticing a lost machine, and waiting out a shortage of file descriptors.
//
// The type TCP uses raw system calls, which bypass Go's scheduler. If an ordinary call takes over 20 µs, as a write to a local
// peer does, the scheduler assumes that it blocks, hands the processor to another thread and keeps polling every 20 µs. That work
// is wasted on non-blocking sockets. TCP falls back to net.TCPConn on systems other than 64-bit Linux. It also does so under the
// race detector, which needs the ordinary calls to see that a read happens after its write.
package socket
