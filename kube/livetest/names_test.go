package livetest

import (
	"bytes"
	"context"
	"net"
	"testing"
)

// resolve has all names in this process that end in .svc.cluster.local lead to 127.0.0.1, until the
// test ends. Dispatchers know a Service by its name. Call it before begin: a running controller reads the resolver.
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

// answerTo is a message of DNS (RFC 1035): the header and the question as they came, and behind
// them the address, if one is asked for.
func answerTo(question []byte) []byte {
	const header, root = 12, 1
	end := bytes.IndexByte(question[min(header, len(question)):], 0) + header + root + 4 // with type and class
	if len(question) < end {
		return nil
	}
	answer := append([]byte(nil), question[:end]...)
	copy(answer[2:], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}) // an answer, with one question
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
