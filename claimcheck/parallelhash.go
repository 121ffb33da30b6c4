package claimcheck

import (
	"io"
	"sync"
)

// parallelHasher reads a payload straight into its cache buffer, so nothing is copied. The buffer is hashed while the payload is
// being written to the store.
//
//	src --> buffer --> next
//	          '------> hashing
//
// newParallelHasher starts the hashing goroutine, and the stop method ends it. A short stream is hashed without a goroutine. Once next
// returns io.EOF, all bytes have been hashed.
type parallelHasher struct {
	src     io.Reader
	rest    []byte // unfilled part of the buffer
	hash    func([]byte)
	parts   chan []byte // data waiting to be hashed; nil after stop, and for a short stream
	running sync.WaitGroup
	ended   bool
	excess  [1]byte
}

// maxWaitingParts is how many parts may wait to be hashed. It is enough for the largest cached payload, in 64 KiB parts.
const maxWaitingParts = maxCachedPayload / chunkSize

func newParallelHasher(src io.Reader, into []byte, hash func([]byte)) *parallelHasher {
	b := &parallelHasher{src: src, rest: into, hash: hash}
	if len(into) > shortStream {
		parts := make(chan []byte, maxWaitingParts)
		b.parts = parts
		b.running.Go(func() {
			for p := range parts {
				hash(p)
			}
		})
	}
	return b
}

// next reads the next part of the payload straight into the cache buffer, which has the payload's announced length. Once the buffer is
// full, next tries to read one more byte into b.excess, to detect a payload that is too long.
func (b *parallelHasher) next(maxBytes int) ([]byte, error) {
	if b.ended {
		b.stop()
		return nil, io.EOF
	}
	into := b.rest[:min(maxBytes, len(b.rest), chunkSize)]
	if len(into) == 0 {
		into = b.excess[:]
	}
	n, err := b.src.Read(into)
	p := into[:n]
	if len(b.rest) > 0 {
		b.rest = b.rest[n:]
		if b.parts != nil {
			b.parts <- p
		} else {
			b.hash(p)
		}
	}
	if err == io.EOF { // not errors.Is: a wrapped io.EOF is a failure
		// Returning io.EOF means waiting for the hash. Put that off until the next call, so the caller can write these bytes meanwhile.
		b.ended = true
		return p, nil
	}
	return p, err
}

// stop waits until all bytes read have been hashed.
func (b *parallelHasher) stop() {
	if b.parts != nil {
		close(b.parts)
		b.parts = nil
	}
	b.running.Wait()
}
