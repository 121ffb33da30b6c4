package socket

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestALostMachineIsToldFromAServerThatDoesNotRead(t *testing.T) {
	t.Parallel()
	for _, lost := range []bool{true, false} {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		c, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		server, err := l.AcceptTCP()
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		want, wait := os.ErrDeadlineExceeded, 900*time.Millisecond
		if lost {
			want, wait = net.ErrClosed, time.Minute
			dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET}}
			raw, _ := server.SyscallConn()
			_ = raw.Control(func(fd uintptr) {
				err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
			})
			if err != nil {
				t.Skip("cannot make a socket drop packets: ", err)
			}
		}
		closeAfterSilence(c, 100*time.Millisecond)
		data := make([]byte, 1<<20)
		for err = c.SetDeadline(time.Now().Add(wait)); err == nil; {
			_, err = c.Write(data)
		}
		if !errors.Is(err, want) {
			t.Errorf("lost is %t: got %v, want %v", lost, err, want)
		}
	}
}
