package socket

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// pair returns both ends of a connection whose buffers are small.
func pair(t *testing.T) (ours, theirs *net.TCPConn) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if ours, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ours.Close() })
	if theirs, err = l.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { theirs.Close() })
	if err := ours.SetWriteBuffer(16 << 10); err != nil {
		t.Fatal(err)
	}
	return ours, theirs
}

func TestWritesThatTheSystemTakesInPartsArriveWhole(t *testing.T) {
	ours, theirs := pair(t)
	sent := make([]byte, 500_000)
	rand.Read(sent)
	go func() {
		from := Of(ours)
		defer from.Close()
		for piece := range slices.Chunk(sent, 60_001) {
			if n, err := from.Write(piece); n != len(piece) || err != nil {
				t.Errorf("wrote %d of %d bytes: %v", n, len(piece), err)
			}
		}
	}()
	if got, err := io.ReadAll(Of(theirs)); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("%d of %d bytes came, or others: %v", len(got), len(sent), err)
	}
}

// TCP must return the same errors as net.TCPConn: callers use them to tell resets, timeouts and EOF apart, and users read them.
func TestErrorsAreThoseOfTheStandardLibrary(t *testing.T) {
	read := func(c net.Conn) error { _, err := c.Read(make([]byte, 1)); return err }
	write := func(c net.Conn) (err error) {
		for err == nil {
			_, err = c.Write(make([]byte, 32<<10))
		}
		return err
	}
	reset := func(c *net.TCPConn) { _ = c.SetLinger(0); c.Close() }
	soon := func(c net.Conn) net.Conn { _ = c.SetDeadline(time.Now().Add(20 * time.Millisecond)); return c }
	for name, fail := range map[string]func(ours net.Conn, theirs *net.TCPConn) error{
		"end":               func(ours net.Conn, theirs *net.TCPConn) error { theirs.Close(); return read(ours) },
		"reset":             func(ours net.Conn, theirs *net.TCPConn) error { reset(theirs); return read(ours) },
		"write after reset": func(ours net.Conn, theirs *net.TCPConn) error { reset(theirs); _ = read(ours); return write(ours) },
		"late read":         func(ours net.Conn, _ *net.TCPConn) error { return read(soon(ours)) },
		"late write":        func(ours net.Conn, _ *net.TCPConn) error { return write(soon(ours)) },
		"closed meanwhile":  func(ours net.Conn, _ *net.TCPConn) error { go ours.Close(); return read(ours) },
	} {
		var errs [2]error
		var texts [2]string
		for i := range errs {
			tcp, theirs := pair(t)
			errs[i] = fail([]net.Conn{tcp, Of(tcp)}[i], theirs)
			texts[i] = strings.Replace(errs[i].Error(), tcp.LocalAddr().String()+"->"+tcp.RemoteAddr().String(), "", 1)
		}
		cause := errs[0]
		for errors.Unwrap(cause) != nil {
			cause = errors.Unwrap(cause)
		}
		if want, got := errs[0], errs[1]; texts[0] != texts[1] || !errors.Is(got, cause) || os.IsTimeout(got) != os.IsTimeout(want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestAnExchangeAllocatesNothing(t *testing.T) {
	ours, theirs := pair(t)
	from, to, one := Of(ours), Of(theirs), make([]byte, 1)
	if n := testing.AllocsPerRun(100, func() {
		_, unsent := from.Write(one)
		if _, err := to.Read(one); err != nil || unsent != nil {
			t.Fatal(unsent, err)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
