// Package memstore is an in-memory payload store for tests. Unlike blobstore.Memory, it links no cloud client.
package memstore

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// New returns an empty store without a size limit.
func New() claimcheck.Store { return &store{objects: map[string]object{}} }

type store struct {
	mu      sync.Mutex
	objects map[string]object
}

var (
	_ claimcheck.Creator  = (*store)(nil)
	_ claimcheck.Spacious = (*store)(nil)
)

type object struct {
	data     []byte // never modified, so readers need no lock
	modified time.Time
}

func (s *store) Put(ctx context.Context, name string, r io.Reader) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("put %q: %w", name, err)
	}
	data, err := io.ReadAll(contextReader{ctx, r})
	if err != nil {
		return err
	}
	return s.write(ctx, name, data, true)
}

func (s *store) Create(ctx context.Context, name string, data []byte) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("create %q: %w", name, err)
	}
	return s.write(ctx, name, bytes.Clone(data), false)
}

func (s *store) write(ctx context.Context, name string, data []byte, replace bool) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, exists := s.objects[name]; exists && !replace {
		return fmt.Errorf("create %q: %w", name, claimcheck.ErrExists)
	}
	s.objects[name] = object{data, time.Now()}
	return nil
}

func (s *store) Open(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := claimcheck.ValidName(name); err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o, exists := s.objects[name]
	if !exists {
		return nil, fmt.Errorf("open %q: %w", name, claimcheck.ErrNotFound)
	}
	if length < 0 {
		length = int64(len(o.data))
	}
	return io.NopCloser(io.LimitReader(bytes.NewReader(o.data[min(offset, int64(len(o.data))):]), length)), nil
}

func (s *store) Delete(_ context.Context, name string) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.objects, name)
	return nil
}

func (s *store) List(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		for _, o := range s.snapshot(prefix) {
			if ctx.Err() != nil {
				yield(claimcheck.Object{}, context.Cause(ctx))
				return
			}
			if !yield(o, nil) {
				return
			}
		}
	}
}

// snapshot sorts the objects by name, so that a simulation's seed always gives the same order.
func (s *store) snapshot(prefix string) (all []claimcheck.Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, o := range s.objects {
		if strings.HasPrefix(name, prefix) {
			all = append(all, claimcheck.Object{Name: name, Size: int64(len(o.data)), Modified: o.modified})
		}
	}
	slices.SortFunc(all, func(a, b claimcheck.Object) int { return strings.Compare(a.Name, b.Name) })
	return all
}

func (*store) Space(context.Context) (used, free int64, err error) { return 0, math.MaxInt64, nil }

func (*store) Close() error { return nil }

// contextReader fails once its context has ended.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if c.ctx.Err() != nil {
		return 0, context.Cause(c.ctx)
	}
	return c.r.Read(p)
}
