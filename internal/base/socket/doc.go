// Package socket reads and writes TCP connections without telling Go's scheduler of each system call.
//
// The scheduler treats every call as one that may block. If a call takes more than 20 µs, as a write to a peer on the
// same machine does, a monitor thread hands the processor to another thread, and looks again every 20 µs. Sockets never
// block, so all that is wasted.
//
// Elsewhere than on 64-bit Linux a TCP is its net.TCPConn. So it is with the race detector, which learns from the
// standard calls that a read comes after its write.
package socket
