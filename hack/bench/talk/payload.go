package main

import (
	"errors"
	"io"
	"math/rand/v2"
	"sync"
)

const (
	kib = 1 << 10
	mib = 1 << 20
)

// payload is a reader of pseudo-random bytes, which differ from step to step.
type payload struct {
	step int
	left int64
}

var chance = func() []byte {
	b := make([]byte, mib)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}()

func (p *payload) Read(to []byte) (int, error) {
	if p.left == 0 {
		return 0, io.EOF
	}
	at := (p.left + int64(p.step)) % mib
	n := copy(to[:min(int64(len(to)), p.left)], chance[at:])
	p.left -= int64(n)
	return n, nil
}

var buffers = sync.Pool{New: func() any { b := make([]byte, 256*kib); return &b }}

// count reads r to the end, and returns its length and its first bytes.
func count(r io.Reader) (n int64, head string, err error) {
	b := buffers.Get().(*[]byte)
	defer buffers.Put(b)
	for err == nil {
		var some int
		some, err = r.Read(*b)
		if n == 0 {
			head = string((*b)[:min(some, 60)])
		}
		n += int64(some)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, head, err
}
