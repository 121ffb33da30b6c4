package socket

import (
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// short is a listener whose Accept returns errs, one after the other.
type short struct {
	net.Listener
	errs []error
}

func (s *short) Accept() (net.Conn, error) {
	if len(s.errs) == 0 {
		return nil, net.ErrClosed
	}
	err := s.errs[0]
	s.errs = s.errs[1:]
	return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", err)}
}

func (s *short) Addr() net.Addr { return &net.TCPAddr{} }

// Accept must retry after each errno that signals a resource shortage, because returning it would stop the server.
func TestAListenerWaitsForWhateverThereIsNoneOf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lastShortage.at = time.Time{} // forget earlier tests' shortages, which would suppress the log message
		var said testlog.Buffer
		s := &short{errs: []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS}}
		if _, err := Clients(s, said.Logger()).Accept(); !errors.Is(err, net.ErrClosed) || len(s.errs) > 0 {
			t.Errorf("it ended with %v before %d errors", err, len(s.errs))
		}
		if n := strings.Count(said.String(), "level=ERROR"); n != 1 {
			t.Errorf("it was said %d times: %s", n, said.String())
		}
		s.errs = []error{syscall.EINVAL}
		if _, err := Listener(s, said.Logger()).Accept(); !errors.Is(err, syscall.EINVAL) {
			t.Errorf("another error became %v", err)
		}
	})
}

// A server at its connection cap can still be closed, and resumes accepting when a client leaves.
func TestClientsLeaveSomeDescriptors(t *testing.T) {
	for limit, want := range map[uint64]int64{0: 0, 100: 75, 256: 192, 1024: 768, 1 << 20: 1<<20 - maxSpare, 1 << 63: 0} {
		if got := maxClients(limit); got != want {
			t.Errorf("of %d descriptors clients may have %d, want %d", limit, got, want)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var said testlog.Buffer
	few := &clients{Listener: l, log: said.Logger(), maxClients: taken.Load() + 1}
	accepted := make(chan net.Conn)
	go func() {
		defer close(accepted)
		for {
			c, err := few.Accept()
			if err != nil {
				return
			}
			accepted <- c
		}
	}()
	for range 2 {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	first := <-accepted
	select {
	case <-accepted:
		t.Error("there are more clients than there may be")
	case <-time.After(3 * pause):
	}
	first.Close()
	first.Close() // closing twice must free only one slot
	defer (<-accepted).Close()
	few.Close()
	if _, open := <-accepted; open {
		t.Error("a closed listener accepts")
	}
}
