package claimcheck

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
)

// A notice is a small object that every process reads, and that stays until it is removed:
//
//	notice/<name>      its text
//	notices-version    random, and replaced after each new notice, so that readers need not list the store
//
// Notices are unsigned, so that they survive the loss of a key. Signing would gain little: a client that can write to the store
// could still delete them.
const (
	notices        = "notice/"
	noticesVersion = "notices-version"

	// MaxNotice limits the text of a notice, in bytes.
	MaxNotice     = 16 << 10
	noticesAtOnce = 16
)

// PutNotice stores text under name, which must satisfy ValidName and contain no slash.
func (r *Checkroom) PutNotice(ctx context.Context, name string, text []byte) error {
	if len(text) > MaxNotice {
		return fmt.Errorf("store a notice of %d bytes: %w", len(text), ErrTooLarge)
	}
	storage, end := r.begin()
	defer end()
	s := storage.stores[storage.current]
	err := s.Put(ctx, notices+name, bytes.NewReader(text))
	if err == nil {
		err = s.Put(ctx, noticesVersion, strings.NewReader(rand.Text()))
	}
	if err != nil {
		r.notify.Failed(OpStore, err)
		return fmt.Errorf("store notice: %w", err)
	}
	return nil
}

// Notice returns the text that PutNotice stored under name. It searches all stores, and returns ErrNotFound if none has it.
func (r *Checkroom) Notice(ctx context.Context, name string) ([]byte, error) {
	failed := ErrNotFound
	for _, s := range r.storage.Load().stores {
		text, err := readNotice(ctx, s, notices+name)
		if err == nil {
			return text, nil
		}
		if !errors.Is(err, ErrNotFound) {
			failed = err
		}
	}
	return nil, failed
}

// NoticesVersion returns a string that changes with each PutNotice, so callers can poll it for news. It is "" before the first notice.
func (r *Checkroom) NoticesVersion(ctx context.Context) (version string, failed error) {
	stores := r.storage.Load().stores
	for _, id := range slices.Sorted(maps.Keys(stores)) {
		text, err := readNotice(ctx, stores[id], noticesVersion)
		if version += string(text); !errors.Is(err, ErrNotFound) {
			failed = errors.Join(failed, err)
		}
	}
	return version, failed
}

// Notices returns the texts of the notices in all stores, keyed by name. It skips those that the caller already has, as reported by
// known(name). On error it still returns the notices that it could read.
func (r *Checkroom) Notices(ctx context.Context, known func(name string) bool) (map[string][]byte, error) {
	var mu sync.Mutex
	all := make(map[string][]byte)
	var reading errgroup.Group
	reading.SetLimit(noticesAtOnce)
	var failed error
	for _, s := range r.storage.Load().stores {
		for o, err := range s.List(ctx, notices) {
			name := strings.TrimPrefix(o.Name, notices)
			if failed = errors.Join(failed, err); err != nil || o.Partial || known(name) {
				continue
			}
			reading.Go(func() error {
				text, err := readNotice(ctx, s, o.Name)
				if errors.Is(err, ErrNotFound) {
					return nil // the notice was removed after it was listed
				}
				if err == nil {
					mu.Lock()
					defer mu.Unlock()
					all[name] = text
				}
				return err
			})
		}
	}
	failed = errors.Join(failed, reading.Wait())
	return all, failed
}

// RemoveNotice deletes a notice from all stores. A missing notice is not an error.
func (r *Checkroom) RemoveNotice(ctx context.Context, name string) (err error) {
	for _, s := range r.storage.Load().stores {
		err = errors.Join(err, s.Delete(ctx, notices+name))
	}
	return err
}

func readNotice(ctx context.Context, s Store, object string) ([]byte, error) {
	from, err := s.Open(ctx, object, 0, -1)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	return io.ReadAll(io.LimitReader(from, MaxNotice))
}
