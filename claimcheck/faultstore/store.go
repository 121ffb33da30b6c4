// Package faultstore wraps a claimcheck.Store for tests. It counts calls, and injects the failures that a Plan returns.
//
//	Checkroom --> Store: does the Plan return an error? --yes--> fail the call with it
//	                                                    '--no--> call the wrapped store
package faultstore

import (
	"context"
	"io"
	"iter"
	"strings"
	"sync"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Op names a Store method. Read stands for a read from a reader that Open returned.
type Op string

// The calls that can fail.
const (
	Put    Op = "put"
	Open   Op = "open"
	Read   Op = "read"
	Delete Op = "delete"
	List   Op = "list"
)

// Plan returns the error to inject into an operation on the named object, or nil. It may block, and is called concurrently.
type Plan func(op Op, name string) error

// Store is a claimcheck.Store with a Plan.
type Store struct {
	claimcheck.Store
	mu    sync.Mutex
	plan  Plan
	down  error
	calls map[Op]int
}

var _ claimcheck.Store = (*Store)(nil)

// New wraps inner. Closing the wrapper also closes inner.
func New(inner claimcheck.Store) *Store {
	return &Store{Store: inner, calls: map[Op]int{}}
}

// SetPlan replaces the plan. A nil plan injects no failures.
func (s *Store) SetPlan(p Plan) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.plan, s.down = p, nil
}

// Down simulates an outage: every call fails with err, until Down(nil). Unlike SetPlan, it also affects the dispatcher's background polling
// of the store.
func (s *Store) Down(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.plan, s.down = func(Op, string) error { return err }, err
}

// Calls returns how often op was called.
func (s *Store) Calls(op Op) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[op]
}

// Payloads returns the names of the stored payloads. No failures are injected into this call.
func (s *Store) Payloads(ctx context.Context) (names []string, err error) {
	for o, err := range s.Store.List(ctx, "payload/") {
		if err != nil {
			return nil, err
		}
		names = append(names, o.Name)
	}
	return names, nil
}

// Overwrite changes a stored object. No failures are injected into this call.
func (s *Store) Overwrite(ctx context.Context, name string, change func([]byte) []byte) error {
	r, err := s.Store.Open(ctx, name, 0, -1)
	if err != nil {
		return err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return s.Store.Put(ctx, name, strings.NewReader(string(change(b))))
}

func (s *Store) do(op Op, name string) error {
	s.mu.Lock()
	p := s.plan
	if op == Open && name == "notices-version" { // background polling comes at any time, so skip the plan and the count
		defer s.mu.Unlock()
		return s.down
	}
	s.calls[op]++
	s.mu.Unlock()
	if p == nil {
		return nil
	}
	return p(op, name)
}

// Put implements claimcheck.Store.
func (s *Store) Put(ctx context.Context, name string, r io.Reader) error {
	if err := s.do(Put, name); err != nil {
		return err
	}
	return s.Store.Put(ctx, name, r)
}

// Create implements claimcheck.Creator. The Plan sees the call as a Put.
func (s *Store) Create(ctx context.Context, name string, data []byte) error {
	if err := s.do(Put, name); err != nil {
		return err
	}
	return claimcheck.Create(ctx, s.Store, name, data)
}

// Open implements claimcheck.Store.
func (s *Store) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := s.do(Open, name); err != nil {
		return nil, err
	}
	r, err := s.Store.Open(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	return &reader{r, s, name}, nil
}

type reader struct {
	io.ReadCloser
	s    *Store
	name string
}

func (r *reader) Read(p []byte) (int, error) {
	if err := r.s.do(Read, r.name); err != nil {
		return 0, err
	}
	return r.ReadCloser.Read(p)
}

// Delete implements claimcheck.Store.
func (s *Store) Delete(ctx context.Context, name string) error {
	if err := s.do(Delete, name); err != nil {
		return err
	}
	return s.Store.Delete(ctx, name)
}

// List implements claimcheck.Store.
func (s *Store) List(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	if err := s.do(List, prefix); err != nil {
		return func(yield func(claimcheck.Object, error) bool) { yield(claimcheck.Object{}, err) }
	}
	return s.Store.List(ctx, prefix)
}
