package livetest

import (
	"bytes"
	"context"
	"net"
	"testing"
)

// resolve maps *.svc.cluster.local to 127.0.0.1 in this process until the test ends, because dispatchers identify Services by
// host name. Call it before begin, since a running controller reads the resolver.
func resolve(t *testing.T) {
	t.Helper()
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		buf := make([]byte, 512)
		for {
			n, from, err := server.ReadFrom(buf)
			if err != nil {
				return
			}
			if answer := answerTo(buf[:n]); answer != nil {
				_, _ = server.WriteTo(answer, from)
			}
		}
	}()
	was := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", server.LocalAddr().String())
	}}
	t.Cleanup(func() {
		net.DefaultResolver = was
		server.Close()
		<-done
	})
}

// answerTo builds a DNS response (RFC 1035). It echoes the header and question, and appends the address for an A query.
func answerTo(question []byte) []byte {
	const header, root = 12, 1
	end := bytes.IndexByte(question[min(header, len(question)):], 0) + header + root + 4 // 4 bytes for type and class
	if len(question) < end {
		return nil
	}
	answer := append([]byte(nil), question[:end]...)
	copy(answer[2:], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}) // response flags, and a question count of 1
	isAddress := answer[end-3] == 1
	switch {
	case !bytes.Contains(answer, []byte("\x03svc\x07cluster\x05local\x00")):
		answer[3] |= 3 // there is no such name
	case isAddress:
		answer[7] = 1
		answer = append(answer, 0xc0, header, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, 1)
	}
	return answer
}
