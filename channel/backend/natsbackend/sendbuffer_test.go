package natsbackend

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
)

func TestSendBuffer_KeepsTheOrderAndSendsAllBeforeClosing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		s, written := newSendBuffer(ours), 0
		var want []byte
		go func() {
			defer s.Close()
			for i, size := range []int{1, 100, keepOut + 1, 1, keepOut, keepOut, 1} {
				p := bytes.Repeat([]byte{byte(i + 1)}, size)
				if n, err := s.Write(p); n != size || err != nil {
					t.Errorf("write %d: %d, %v", i, n, err)
				}
				want, written = append(want, p...), i+1
				clear(p)
			}
		}()
		if synctest.Wait(); written != 2 {
			t.Errorf("%d writes have returned before the server reads, want the 2 that fit", written)
		}
		if got, err := io.ReadAll(theirs); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d of %d bytes, or other bytes: %v", len(got), len(want), err)
		}
	})
}

func TestSendBuffer_EndsWithAServerThatIsGoneOrStuck(t *testing.T) {
	for _, gone := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			s := newSendBuffer(ours)
			if _, _ = s.Write(ack); gone {
				theirs.Close()
			} else {
				s.Close()
			}
			synctest.Wait()
			if _, err := s.Write(ack); err == nil {
				t.Errorf("gone: %t: a write succeeds", gone)
			}
		})
	}
}
