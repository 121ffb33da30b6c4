// Package filestore keeps payloads in a folder, which processes may share. Each object is a file that is written under a
// temporary name and then renamed, so readers never see a partial object.
package filestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/internal/storeio"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// partialSuffix ends the names of files that are being written.
const partialSuffix = ".tmp"

// folderMode is the permissions of new payload folders.
const folderMode = 0o700

// Open returns a store in the folder dir, which it creates if needed. Payloads survive a process crash, but a power failure may
// lose payloads written in the last few seconds. See OpenSynced.
func Open(dir string) (claimcheck.Store, error) {
	f, err := openFolder(dir, unsyncedDisk{})
	if err != nil {
		return nil, err
	}
	return f, nil
}

func openFolder(dir string, d fileSystem) (*folder, error) {
	path, err := filepath.Abs(dir)
	if err == nil {
		err = os.MkdirAll(path, folderMode)
	}
	if err != nil {
		return nil, fmt.Errorf("payload folder %q: %w", dir, err)
	}
	return &folder{writer{dir: path, disk: d}}, nil
}

// folder is a claimcheck.Store that keeps each object as a file below one directory.
type folder struct{ writer }

var _ claimcheck.Spacious = (*folder)(nil)

func (f *folder) Put(ctx context.Context, name string, r io.Reader) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("put %q: %w", name, err)
	}
	src := &storeio.Source{Ctx: ctx, Reader: r}
	err := f.put(f.path(name), src)
	if err != nil && src.Err != nil {
		return src.Err
	}
	return fault(ctx, "put", name, err)
}

// Create implements claimcheck.Creator. It needs a file system with hard links.
func (f *folder) Create(ctx context.Context, name string, data []byte) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("create %q: %w", name, err)
	}
	err := f.putNew(f.path(name), &storeio.Source{Ctx: ctx, Reader: bytes.NewReader(data)})
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("create %q: %w", name, claimcheck.ErrExists)
	}
	return fault(ctx, "create", name, err)
}

func (f *folder) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := claimcheck.ValidName(name); err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	file, err := openAt(f.path(name), offset)
	if f.missing(err) {
		return nil, fmt.Errorf("open %q: %w", name, claimcheck.ErrNotFound)
	}
	if err != nil {
		return nil, fault(ctx, "open", name, err)
	}
	r := &reader{Closer: file, from: file, ctx: ctx, name: name}
	if length >= 0 {
		r.from = io.LimitReader(file, length)
	}
	return r, nil
}

func openAt(path string, offset int64) (*os.File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && info.IsDir() {
		err = fs.ErrNotExist // a folder does not count as an object
	}
	if err == nil && offset != 0 {
		_, err = file.Seek(offset, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// reader converts file read errors to the errors of a claimcheck.Store.
type reader struct {
	io.Closer
	from io.Reader
	ctx  context.Context
	name string
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if err != io.EOF {
		err = fault(r.ctx, "read", r.name, err)
	}
	return n, err
}

func (f *folder) Delete(ctx context.Context, name string) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	err := os.Remove(f.path(name))
	if f.missing(err) {
		return nil
	}
	return fault(ctx, "delete", name, err)
}

func (f *folder) List(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		for o, err := range f.walk(prefix) {
			if err == nil {
				err = ctx.Err()
			}
			if err != nil {
				yield(claimcheck.Object{}, fault(ctx, "list", prefix, err))
				return
			}
			if !yield(o, nil) {
				return
			}
		}
	}
}

// Space implements claimcheck.Spacious, for the whole disk.
func (f *folder) Space(context.Context) (used, free int64, err error) {
	if used, free, err = disk.Space(f.dir); err != nil {
		return 0, 0, fmt.Errorf("see how full the disk of %s is: %w", f.dir, err)
	}
	return used, free, nil
}

func (f *folder) Close() error { return nil }

func (f *folder) path(name string) string { return filepath.Join(f.dir, filepath.FromSlash(name)) }

// missing reports whether err means that an object does not exist. If the store's folder itself is missing, as with an unmounted
// volume, its objects count as unavailable instead.
func (f *folder) missing(err error) bool { return errors.Is(err, fs.ErrNotExist) && f.check() == nil }

func fault(ctx context.Context, op, name string, err error) error {
	if ctx.Err() == nil && isFull(err) {
		return fmt.Errorf("%s %q: %w: %w", op, name, claimcheck.ErrFull, err)
	}
	return storeio.Unavailable(ctx, op, name, err)
}

func (f *folder) check() error {
	info, err := os.Stat(f.dir)
	if err == nil && !info.IsDir() {
		err = &fs.PathError{Op: "list", Path: f.dir, Err: syscall.ENOTDIR}
	}
	return err
}

func (f *folder) walk(prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		if err := f.check(); err != nil {
			yield(claimcheck.Object{}, err)
			return
		}
		top := f.dir
		if i := strings.LastIndexByte(prefix, '/'); i >= 0 {
			if err := claimcheck.ValidName(prefix[:i]); err != nil {
				yield(claimcheck.Object{}, err)
				return
			}
			top = filepath.Join(top, filepath.FromSlash(prefix[:i]))
		}
		err := walkFolder(top, func(path string, d fs.DirEntry) error { return f.visit(prefix, path, d, yield) })
		if err != nil && !errors.Is(err, fs.SkipAll) {
			yield(claimcheck.Object{}, err)
		}
	}
}

// folderBatch is how many directory entries are read at a time. A directory may have millions, which rules out filepath.WalkDir:
// it reads and sorts them all.
const folderBatch = 1024

// walkFolder calls visit for every non-directory entry below dir, and stops at the first error.
func walkFolder(dir string, visit func(path string, d fs.DirEntry) error) error {
	entries, err := os.Open(dir)
	if err == nil {
		defer entries.Close()
	}
	for err == nil {
		var some []fs.DirEntry
		some, err = entries.ReadDir(folderBatch)
		for _, d := range some {
			next := visit
			if d.IsDir() {
				next = func(path string, _ fs.DirEntry) error { return walkFolder(path, visit) }
			}
			if err := next(filepath.Join(dir, d.Name()), d); err != nil {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) { // a missing folder counts as empty
		return nil
	}
	return err
}

func (f *folder) visit(prefix, path string, d fs.DirEntry, yield func(claimcheck.Object, error) bool) error {
	name, err := filepath.Rel(f.dir, path)
	if err != nil {
		return err
	}
	name = filepath.ToSlash(name)
	if !strings.HasPrefix(name, prefix) || !d.Type().IsRegular() {
		return nil
	}
	info, err := d.Info()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	o := claimcheck.Object{
		Name: name, Size: info.Size(), Modified: info.ModTime(),
		Partial: strings.HasSuffix(name, partialSuffix),
	}
	if !yield(o, nil) {
		return fs.SkipAll
	}
	return nil
}
