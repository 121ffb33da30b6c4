package natsbackend

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// wire wraps the NATS client library's connection, so that we can encode record headers ourselves instead of through the
// library's maps. It rewrites protocol lines so that the library sees a record as a message without headers, whose payload begins
// with the header block:
//
//	as the library sees it                                         as the server sees it
//	PUB <subject> <reply>|<header size> <size>                -->  HPUB <subject> <reply> <header size> <size>
//	MSG |<subject without first byte> <sid> $JS.ACK.… <size>  <--  HMSG <subject> <sid> $JS.ACK.… <header size> <size>
//
// PUB, HPUB, MSG and HMSG are defined by the NATS client protocol. Messages that are not records pass through unchanged.
type wire struct {
	net.Conn
	records bool // whether the connection carries records; if false, nothing is rewritten
	// stuckAfter is the write timeout; 0 means none. It matters because a stuck write blocks all publishers in the client library.
	stuckAfter time.Duration

	// State of Read, which is never called concurrently.
	ready []byte // bytes received and not yet read by the library
	held  []byte // an incomplete line, kept until the rest arrives
	in    progress

	// State of Write, which is never called concurrently.
	part []byte
	out  []byte
	sent progress
}

// progress is the parser's state for one direction.
type progress struct {
	skip   int  // bytes of a payload that are still to come
	inLine bool // in the middle of a line that needs no parsing
}

const (
	// marker tags a message whose headers travel through the NATS library as the start of its payload. We put it in the subject of an
	// incoming message, and in the reply subject of an outgoing one. No real subject contains this byte.
	marker = '|'
	// maxLine is the longest protocol line that we accept. It is twice the server's default limit (max_control_line).
	maxLine = 8 << 10
	// wireRead is the smallest buffer that Read uses.
	wireRead = 16 << 10
	// wirePiece is the size of one write. The connection counts as stuck if one write takes longer than stuckAfter.
	wirePiece = 64 << 10
	// keepOut limits the memory kept between Writes: a larger output buffer is dropped instead of reused.
	keepOut = 256 << 10
)

var (
	errLine   = errors.New("a line of the NATS protocol is too long")
	errServer = errors.New("the server ends the connection")
	ackPrefix = []byte("$JS.ACK.")
)

// Read implements net.Conn.
func (w *wire) Read(p []byte) (int, error) {
	if len(w.ready) > 0 {
		n := copy(p, w.ready)
		w.ready = w.ready[n:]
		return n, nil
	}
	buf := p
	if len(p) < wireRead {
		buf = make([]byte, wireRead) // rare: the library uses small buffers only while connecting
	}
	n := copy(buf, w.held)
	for {
		m, err := w.Conn.Read(buf[n:])
		n += m
		done, failure := w.receive(buf[:n])
		if failure != nil {
			return 0, failure
		}
		if done == 0 && err == nil {
			if n > maxLine {
				return 0, errLine
			}
			continue
		}
		w.held = append(w.held[:0], buf[done:n]...)
		if len(p) < len(buf) {
			w.ready = buf[:done]
			done = copy(p, w.ready)
			w.ready = w.ready[done:]
		}
		return done, err
	}
}

// receive parses received bytes and rewrites them in place. It returns how many may be passed on; the rest is an incomplete line.
func (w *wire) receive(b []byte) (int, error) {
	s := &w.in
	for at := 0; ; {
		if s.skip > 0 {
			n := min(s.skip, len(b)-at)
			s.skip -= n
			at += n
		}
		if at == len(b) {
			return at, nil
		}
		end := bytes.IndexByte(b[at:], '\n')
		if end < 0 {
			if !s.inLine && looksAt(b[at]) {
				return at, nil
			}
			s.inLine = true
			return len(b), nil
		}
		line := b[at : at+end+1]
		at += len(line)
		if s.inLine {
			s.inLine = false
			continue
		}
		switch line[0] {
		case 'M':
			s.skip = payload(line)
		case 'H':
			if s.skip = payload(line); w.records {
				unhead(line)
			}
		case '-':
			if err := fatal(line); err != nil {
				return 0, err
			}
		}
	}
}

// looksAt reports whether c may begin a line that wire parses: MSG, HMSG or -ERR.
func looksAt(c byte) bool { return c == 'M' || c == 'H' || c == '-' }

// payload returns how many bytes follow a line that announces a message.
func payload(line []byte) int {
	end := len(bytes.TrimRight(line, " \t\r\n"))
	n := 0
	for _, c := range line[lastField(line[:end]):end] {
		if c < '0' || c > '9' || n > 1<<30 {
			return 0 // invalid size; leave it to the NATS library to report
		}
		n = 10*n + int(c-'0')
	}
	return n + len(newline)
}

// lastField returns the index of the line's last field. The line must have no trailing space.
func lastField(line []byte) int { return bytes.LastIndexByte(line, ' ') + 1 }

// unhead keeps the NATS library from parsing a record's headers. It changes HMSG to MSG in place, so they look like payload.
func unhead(line []byte) {
	total := lastField(bytes.TrimRight(line, " \r\n"))
	size := lastField(bytes.TrimRight(line[:total], " "))
	reply := line[:size]
	reply = reply[lastField(bytes.TrimRight(reply, " ")):]
	if !bytes.HasPrefix(line, []byte("HMSG ")) || !bytes.HasPrefix(reply, ackPrefix) {
		return
	}
	for i := size; i < total; i++ {
		line[i] = ' '
	}
	copy(line, "MSG  ")
	line[5] = marker
}

// fatal returns an error if this -ERR line would make the NATS library close the connection for good. Read then returns the error and hides
// the line, so that the library sees a broken connection and reconnects.
func fatal(line []byte) error {
	text := strings.ToLower(strings.Trim(strings.TrimPrefix(string(line), "-ERR"), " '\r\n"))
	for _, known := range []string{
		"stale connection", "maximum connections exceeded", "maximum account active connections exceeded",
		"unknown protocol operation", "permissions violation", "maximum subscriptions exceeded",
		"authorization violation", "user authentication expired", "user authentication revoked",
		"account authentication expired",
	} {
		if strings.HasPrefix(text, known) {
			return nil
		}
	}
	return fmt.Errorf("%w: %.200s", errServer, text)
}

// Write implements net.Conn. The library writes whole lines and payloads.
func (w *wire) Write(p []byte) (int, error) {
	all := p
	if len(w.part) > 0 {
		all = append(w.part, p...)
		w.part = nil
	}
	out := w.send(all)
	if len(out) == 0 {
		return len(p), nil
	}
	n, err := w.push(out)
	if err != nil {
		return min(n, len(p)), err
	}
	if cap(w.out) > keepOut {
		w.out = nil
	}
	return len(p), nil
}

// push writes b in chunks, each with its own deadline, so that a slow server is not mistaken for a stuck one.
func (w *wire) push(b []byte) (n int, err error) {
	if w.stuckAfter == 0 {
		return w.Conn.Write(b)
	}
	for n < len(b) && err == nil {
		if err = w.SetWriteDeadline(time.Now().Add(w.stuckAfter)); err != nil {
			break
		}
		var m int
		m, err = w.Conn.Write(b[n:min(n+wirePiece, len(b))])
		n += m
	}
	return n, err
}

// send rewrites the NATS library's output for the server: the PUB line of a record with headers becomes HPUB.
func (w *wire) send(b []byte) []byte {
	s := &w.sent
	w.out = w.out[:0]
	from := 0 // b[:from] has already been copied to w.out
	for at := 0; ; {
		if s.skip > 0 {
			n := min(s.skip, len(b)-at)
			s.skip -= n
			at += n
		}
		end := bytes.IndexByte(b[at:], '\n')
		if end < 0 {
			w.part = append(w.part, b[at:]...)
			b = b[:at]
			break
		}
		line := b[at : at+end+1]
		at += len(line)
		switch {
		case line[0] == 'H':
			s.skip = payload(line)
		case bytes.HasPrefix(line, []byte("PUB ")):
			s.skip = payload(line)
			if i := bytes.IndexByte(line, marker); i >= 0 && w.records {
				w.out = append(append(w.out, b[from:at-len(line)]...), 'H')
				w.out = append(w.out, line...)
				w.out[len(w.out)-len(line)+i] = ' '
				from = at
			}
		}
	}
	if from == 0 {
		return b
	}
	w.out = append(w.out, b[from:]...)
	return w.out
}
