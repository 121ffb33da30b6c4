package blobstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/internal/storeio"
)

// store is a claimcheck.Store in a bucket. The function fields cover the differences between
// buckets; each may be nil.
type store struct {
	bucket  *blob.Bucket
	options blob.WriterOptions
	// upload, if set, is used by Put instead of the bucket's writer. It aborts the upload if src fails. If ctx ends in the middle
	// of a request, an unfinished upload may remain on the server.
	upload func(ctx context.Context, name string, src io.Reader) error
	// create, if set, is used by Create instead of the bucket's writer. It returns claimcheck.ErrExists if the name is taken.
	create func(ctx context.Context, name string, data []byte) error
	// part is how many bytes a Put buffers in memory at most.
	part int64
	// partials yields unfinished uploads, which the bucket does not list.
	partials func(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error]
	// discard deletes an unfinished upload. It returns false if name does not refer to one.
	discard func(ctx context.Context, name string) (bool, error)
	// gone reports whether an error means that the bucket itself is missing, not just an object.
	gone func(error) bool
	// certain reports whether a read's not-found error came from the bucket's server, not from a proxy in front of it.
	certain func(error) bool
	// closed is a hook that Close calls, to free resources that the bucket does not own.
	closed func()
}

var (
	_ claimcheck.Store     = (*store)(nil)
	_ claimcheck.Buffering = (*store)(nil)
	_ claimcheck.Spacious  = (*store)(nil)
)

// Space implements claimcheck.Spacious. A bucket has no limit.
func (s *store) Space(context.Context) (used, free int64, err error) {
	return 0, math.MaxInt64, nil
}

func (s *store) PutMemory(length int64) int64 {
	if length < 0 {
		return s.part
	}
	return min(length, s.part)
}

func (s *store) Put(ctx context.Context, name string, r io.Reader) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("put %q: %w", name, err)
	}
	src := &storeio.Source{Ctx: ctx, Reader: r}
	if err := s.put(ctx, name, src); err != nil {
		if src.Err != nil {
			return src.Err // the caller's reader failed, or its context ended
		}
		return storeio.Unavailable(ctx, "put", name, err)
	}
	return nil
}

func (s *store) put(ctx context.Context, name string, src *storeio.Source) error {
	if s.upload != nil {
		return s.uploadInOrder(ctx, name, src)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := s.bucket.NewWriter(ctx, name, &s.options)
	if err != nil {
		return err
	}
	if err = src.CopyTo(w); err != nil {
		cancel() // cancel first, or Close would publish the partial object
	}
	return errors.Join(err, w.Close())
}

// Create implements claimcheck.Creator.
func (s *store) Create(ctx context.Context, name string, data []byte) (err error) {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("create %q: %w", name, err)
	}
	if s.create != nil {
		err = s.create(ctx, name, data)
	} else {
		options := s.options
		options.IfNotExist = true
		err = s.bucket.WriteAll(ctx, name, data, &options)
	}
	if errors.Is(err, claimcheck.ErrExists) || gcerrors.Code(err) == gcerrors.FailedPrecondition {
		return fmt.Errorf("create %q: %w", name, claimcheck.ErrExists)
	}
	return storeio.Unavailable(ctx, "create", name, err)
}

// undoTime is the grace period in which an upload can clean up after its context has ended.
const undoTime = 10 * time.Second

func (s *store) uploadInOrder(ctx context.Context, name string, src *storeio.Source) error {
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	// The upload's context outlives ctx, so that an interrupted upload can still clean up. Allow undoTime for that, in case the server
	// hangs.
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(undoTime):
			cancel()
		case <-inner.Done():
		}
	})
	defer stop()
	err := s.upload(inner, name, src)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil && src.Err == nil {
		return context.Cause(ctx)
	}
	return err
}

func (s *store) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := claimcheck.ValidName(name); err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	r, err := s.bucket.NewRangeReader(ctx, name, offset, length, nil)
	if err != nil {
		// Report a missing object only if the store's own error code says so, because a bare "not found" may come from a proxy. A read of
		// length 0 is a HEAD request, which gets no error code, so there we must trust the status.
		if s.missing(err) && (s.certain == nil || length == 0 || s.certain(err)) {
			return nil, fmt.Errorf("open %q: %w", name, claimcheck.ErrNotFound)
		}
		return nil, storeio.Unavailable(ctx, "open", name, err)
	}
	return &reader{r: r, ctx: ctx, name: name}, nil
}

func (s *store) Delete(ctx context.Context, name string) error {
	if s.discard != nil {
		if ours, err := s.discard(ctx, name); ours {
			return storeio.Unavailable(ctx, "delete", name, err)
		}
	}
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	err := s.bucket.Delete(ctx, name)
	if s.missing(err) {
		return nil
	}
	return storeio.Unavailable(ctx, "delete", name, err)
}

func (s *store) List(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		for _, each := range []func(context.Context, string) iter.Seq2[claimcheck.Object, error]{s.listBucket, s.partials} {
			if each == nil {
				continue
			}
			for o, err := range each(ctx, prefix) {
				if err == nil {
					err = ctx.Err()
				}
				if err != nil {
					yield(claimcheck.Object{}, storeio.Unavailable(ctx, "list", prefix, err))
					return
				}
				if !yield(o, nil) {
					return
				}
			}
		}
	}
}

func (s *store) listBucket(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		objects := s.bucket.List(&blob.ListOptions{Prefix: prefix})
		for {
			o, err := objects.Next(ctx)
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				yield(claimcheck.Object{}, err)
				return
			}
			if !yield(claimcheck.Object{Name: o.Key, Size: o.Size, Modified: o.ModTime}, nil) {
				return
			}
		}
	}
}

func (s *store) Close() error {
	err := s.bucket.Close()
	if s.closed != nil {
		s.closed()
	}
	return err
}

// missing reports whether err means that the object does not exist.
func (s *store) missing(err error) bool {
	return gcerrors.Code(err) == gcerrors.NotFound && (s.gone == nil || !s.gone(err))
}

// reader converts read errors to the errors of a Store.
type reader struct {
	r    *blob.Reader
	ctx  context.Context
	name string
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	if err != nil && err != io.EOF { // not errors.Is: a wrapped io.EOF is a failure
		err = storeio.Unavailable(r.ctx, "read", r.name, err)
	}
	return n, err
}

func (r *reader) Close() error { return r.r.Close() }
