//go:build !linux

package socket

import (
	"net"
	"time"
)

func closeAfterSilence(*net.TCPConn, time.Duration) {}
