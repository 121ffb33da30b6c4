package claimcheck

import (
	"bytes"
	"context"
	"io"
)

// A step may answer with its input unchanged, and that data is already stored. To avoid storing it twice, Store hashes each block of the
// answer, and compares it with the stored hash of the input's block:
//
//	answer --> compare each block --> all are equal ----> reuse the input's claim, and renew it if needed
//	                              '-> block k differs --> store the input's blocks before k, then the answer from block k on
//
// The comparison consumes the answer, and keeps only one block in memory. If a block differs, the answer must be stored after all. The
// blocks before it were equal, so they are copied from the stored input. Most answers differ early, and the comparison then
// costs only one read of the stored hashes.

func (p *Payload) reader() io.Reader {
	rest := p.Rest
	if rest == nil {
		rest = bytes.NewReader(nil)
	}
	if len(p.Head) == 0 {
		return rest
	}
	return io.MultiReader(bytes.NewReader(p.Head), rest)
}

// compare reports whether src has the same bytes as the stored payload p.Same. It consumes src. So if they differ, it returns a replacement
// reader that yields all of src's data from the start.
func (r *Checkroom) compare(ctx context.Context, p *Payload, src io.Reader) (same bool, rest *resumed, err error) {
	c := p.Same
	if !r.comparable(p) {
		return false, &resumed{Reader: src}, nil
	}
	s, err := r.store(c.Store)
	if err != nil {
		return false, &resumed{Reader: src}, nil // no comparison is possible, so store a new copy
	}
	trailer, err := readTrailer(ctx, s, c)
	if err != nil {
		return false, &resumed{Reader: src}, nil // no comparison is possible, so store a new copy
	}
	block := make([]byte, BlockSize)
	for at := int64(0); ; at += BlockSize {
		var n int
		var err error
		// Fill the block by hand. With io.ReadFull, a short last block would look like a source that failed with ErrUnexpectedEOF.
		for read := 0; n < BlockSize && err == nil; n += read {
			read, err = src.Read(block[n:])
		}
		end := err == io.EOF
		if err != nil && !end {
			return false, nil, err
		}
		if n < BlockSize && at+int64(n) == c.Size && (n == 0 || blockIs(c, trailer, at, block[:n])) {
			return true, nil, nil
		}
		if n == BlockSize && at+BlockSize <= c.Size && blockIs(c, trailer, at, block) {
			continue
		}
		var after io.Reader = bytes.NewReader(nil)
		if !end {
			after = src
		}
		before := &ranged{ctx: ctx, store: s, claim: c, trailer: trailer, end: at}
		return false, &resumed{io.MultiReader(before, bytes.NewReader(block[:n]), after), before.Close}, nil
	}
}

// comparable reports whether the stored payload p.Same could be reused for p, judging by metadata alone.
func (r *Checkroom) comparable(p *Payload) bool {
	c := p.Same
	return c.validate() == nil && c.Store == r.storage.Load().current && c.ContentType == p.ContentType &&
		(p.Length < 0 || p.Length == c.Size) && (p.Limit <= 0 || c.Size <= p.Limit) &&
		sameNamespace(c.Owner, p.Owner)
}

func (r *Checkroom) reuse(ctx context.Context, p *Payload) (Claim, error) {
	c, err := r.carry(ctx, *p.Same, p.Owner)
	if err != nil {
		return Claim{}, err
	}
	r.notify.Reused(c.Size)
	return c, nil
}

// resumed reads an incoming payload from its first byte, even though Checkroom.compare has already consumed the beginning.
type resumed struct {
	io.Reader
	closer func() error
}

func (r *resumed) close() {
	if r.closer != nil {
		_ = r.closer()
	}
}
