package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// Size returns the number of parts in c, the total bytes of their records, and the bytes of the largest record.
func (c *Claim) Size() (parts int, all, largest int64) {
	for i := range c.parts {
		size := int64(c.parts[i].size)
		all, largest = all+size, max(largest, size)
	}
	return len(c.parts), all, largest
}

// Read returns the records of the parts in c, in arrival order.
func (j *Journal) Read(ctx context.Context, c *Claim) ([]*backend.Record, error) {
	all := make([]*backend.Record, len(c.parts))
	for i := range all {
		var err error
		if all[i], err = j.ReadPart(ctx, c, i); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// ReadPart returns the record of part i of c. Parts are numbered in arrival order.
func (j *Journal) ReadPart(ctx context.Context, c *Claim, i int) (*backend.Record, error) {
	r, err := j.recordOf(ctx, &c.parts[i])
	if errors.Is(err, ErrMoved) {
		j.mu.Lock()
		j.moved = true
		j.mu.Unlock()
	}
	return r, err
}

// Parts returns the records of a key's waiting parts, or none if the wait has ended.
func (j *Journal) Parts(ctx context.Context, k Key) ([]*backend.Record, error) {
	return j.partsAs(ctx, k, func(r *backend.Record) *backend.Record { return r })
}

// PartHeaders is like Parts, but omits the records' data. It holds the data of only one record in memory at a time.
func (j *Journal) PartHeaders(ctx context.Context, k Key) ([]*backend.Record, error) {
	return j.partsAs(ctx, k, WithoutData)
}

// PartHeadersAndRun is like PartHeaders, but includes the data of a stored workflow run.
func (j *Journal) PartHeadersAndRun(ctx context.Context, k Key) ([]*backend.Record, error) {
	return j.partsAs(ctx, k, func(r *backend.Record) *backend.Record {
		if p, _ := PartOf(r); p.Role == RunRole {
			return r
		}
		return WithoutData(r)
	})
}

// WithoutData returns a record with only r's headers. The headers are copied, because they may share a buffer with the data,
// which could then not be freed.
func WithoutData(r *backend.Record) *backend.Record {
	headers := slices.Clone(r.Header)
	for i, h := range headers {
		headers[i] = backend.Header{Name: strings.Clone(h.Name), Value: strings.Clone(h.Value)}
	}
	return &backend.Record{Header: headers}
}

func (j *Journal) partsAs(ctx context.Context, k Key, keep func(*backend.Record) *backend.Record) ([]*backend.Record, error) {
	read := func() (all []*backend.Record, _ error) {
		j.mu.Lock()
		c := new(Claim)
		if j.x.waits(k) {
			c = j.x.snapshot(k)
		}
		j.mu.Unlock()
		for i := range c.parts {
			r, err := j.recordOf(ctx, &c.parts[i])
			if err != nil {
				return nil, err
			}
			all = append(all, keep(r))
		}
		return all, nil
	}
	all, err := read()
	if errors.Is(err, ErrMoved) { // retry once: the key is not leased, so Trim may have removed a record during the read
		return read()
	}
	return all, err
}

func (j *Journal) recordOf(ctx context.Context, p *leasedPart) (*backend.Record, error) {
	j.mu.Lock()
	cached, want := p.record, j.read
	want.Offset = p.position - 1
	j.mu.Unlock()
	if cached != nil {
		return cached, nil
	}
	d, err := j.firstAfter(ctx, want.Previous())
	switch {
	case err != nil:
		return nil, fmt.Errorf("read a part: %w", err)
	case d == nil || d.Position() != want:
		return nil, ErrMoved
	}
	return &d.Record, nil
}

func (j *Journal) firstAfter(ctx context.Context, after backend.Position) (*backend.Delivery, error) {
	for d, err := range records.All(ctx, j.Backend, j.Log, after) {
		return d, err
	}
	return nil, nil
}
