package socket

import (
	"net"
	"time"
)

// KeepAlive returns the probes for a connection that is given to CloseWhenLost. A machine that is up answers them, however long its
// server takes.
func KeepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 3 * time.Second, Count: 6}
}

// CloseWhenLost closes c if the machine at its other end acknowledges nothing for about 25 s. It works only on Linux.
//
// Keep-alive probes are not enough, because none is sent while data is unacknowledged. TCP_USER_TIMEOUT does too much: it also ends
// the connection to a server that is slow to read.
func CloseWhenLost(c *net.TCPConn) { closeAfterSilence(c, 24*time.Second) }
