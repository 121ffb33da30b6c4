package socket

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// tcpRTOMax is the option TCP_RTO_MAX_MS of Linux 6.15. Without it, the probes of a server that does not read get up to 2 minutes apart.
const tcpRTOMax, maxProbeGapMillis = 44, 6000

func closeAfterSilence(c *net.TCPConn, limit time.Duration) {
	time.AfterFunc(limit/8, func() {
		lost := false
		raw, _ := c.SyscallConn() // fails only for a nil connection
		closed := raw.Control(func(fd uintptr) {
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			if err != nil {
				return
			}
			if info.Backoff > 0 {
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, tcpRTOMax, maxProbeGapMillis) // older kernels refuse it
			}
			silence := min(info.Last_ack_recv, info.Last_data_recv)
			unanswered := info.Probes >= 3 || info.Retransmits >= 2 && info.Last_data_sent < silence
			lost = unanswered && time.Duration(silence)*time.Millisecond >= limit
		})
		if lost {
			_ = c.SetLinger(0) // drop the unsent data, or the machine would get it when it returns
			c.Close()
		} else if closed == nil {
			closeAfterSilence(c, limit)
		}
	})
}
