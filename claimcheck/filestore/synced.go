package filestore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/internal/storeio"
)

// OpenSynced is like Open, but payloads survive a power failure: Put syncs the file and its directory entry before it returns.
// Use it with a log that syncs each write, since a record is of no use without its payload.
func OpenSynced(dir string) (claimcheck.Store, error) { return syncedFile(dir, system{}) }

func syncedFile(dir string, d fileSystem) (claimcheck.Store, error) {
	there := above(dir)
	s, err := openFolder(dir, d)
	if err != nil {
		return nil, err
	}
	// Sync the directory entries of the folder, and of any parents that were created for it.
	for path := s.dir; path != there; {
		path = filepath.Dir(path)
		if err := d.SyncFolder(path); err != nil && !errors.Is(err, fs.ErrPermission) {
			return nil, fmt.Errorf("payload folder %q: sync %s: %w", s.dir, path, err)
		}
	}
	return s, nil
}

// above returns the nearest existing folder above dir.
func above(dir string) string {
	path, err := filepath.Abs(dir)
	for err == nil {
		parent := filepath.Dir(path)
		if _, err := os.Stat(parent); err == nil || parent == path {
			return parent
		}
		path = parent
	}
	return dir
}

// fileSystem abstracts a writer's file system calls. Tests replace it to simulate power failures.
type fileSystem interface {
	// MakeFolder creates a folder whose parent exists. An existing folder is not an error.
	MakeFolder(path string) error
	// Create creates a file, which must not exist yet.
	Create(path string) (diskFile, error)
	Rename(from, to string) error
	// Link creates a hard link, and fails if the new name exists.
	Link(from, to string) error
	Remove(path string) error
	// SyncFolder flushes a folder's directory entries to disk, but not the contents of its files.
	SyncFolder(path string) error
}

// diskFile is a file that is open for writing.
type diskFile interface {
	io.WriteCloser
	// Sync flushes the file's content to disk, but not its directory entry.
	Sync() error
}

// writer writes files so that a power failure at any point leaves either the complete file or no file:
//
//	x.123.tmp: write, sync --> rename to x --> sync the folder --> Put returns
type writer struct {
	dir  string
	disk fileSystem
	// synced is the set of folders whose directory entries are known to be on disk. It is not enough that a folder exists:
	// another writer may have created it and not synced it yet.
	synced sync.Map
}

func (s *writer) put(path string, src *storeio.Source) error {
	part, err := s.write(path, src)
	if err != nil {
		return err
	}
	_, noFormer := os.Lstat(path)
	if err := s.disk.Rename(part, path); err != nil {
		return errors.Join(err, s.remove(part))
	}
	err = s.disk.SyncFolder(filepath.Dir(path))
	// The sync failed, so remove the file if it is new. If it replaced an older file, keep the new one: an object must never go
	// missing.
	if err != nil && noFormer != nil {
		return errors.Join(err, s.remove(path))
	}
	return err
}

// putNew is like put, but fails with fs.ErrExist if the file exists.
func (s *writer) putNew(path string, src *storeio.Source) error {
	part, err := s.write(path, src)
	if err != nil {
		return err
	}
	if err = s.disk.Link(part, path); errors.Is(err, syscall.EPERM) { // Linux returns EPERM if the file system has no hard links
		err = fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	}
	if err := errors.Join(err, s.remove(part)); err != nil {
		return err
	}
	return s.disk.SyncFolder(filepath.Dir(path)) // keep the file even if the sync fails: others may have read it
}

// write copies src to a new temporary file next to path, and returns the file's name.
func (s *writer) write(path string, src *storeio.Source) (part string, _ error) {
	part = path + "." + strconv.FormatUint(rand.Uint64(), 16) + partialSuffix
	f, err := s.create(part)
	if err != nil {
		return "", err
	}
	if err = src.CopyTo(f); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = src.Ctx.Err()
	}
	if err != nil {
		return "", errors.Join(err, s.remove(part))
	}
	return part, nil
}

// create makes a file, and its folder if that is missing.
func (s *writer) create(path string) (diskFile, error) {
	for again := false; ; again = true {
		if err := s.makeFolder(filepath.Dir(path)); err != nil {
			return nil, err
		}
		f, err := s.disk.Create(path)
		if again || !errors.Is(err, fs.ErrNotExist) {
			return f, err
		}
		s.synced.Clear() // the folder was removed, so forget that it exists and create it again
	}
}

// remove deletes the leftovers of a failed put.
func (s *writer) remove(path string) error {
	if err := s.disk.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// makeFolder creates a folder below s.dir, with its parents, and syncs their directory entries.
func (s *writer) makeFolder(path string) error {
	if _, ok := s.synced.Load(path); ok || path == s.dir {
		return nil
	}
	parent := filepath.Dir(path)
	if err := s.makeFolder(parent); err != nil {
		return err
	}
	if err := s.disk.MakeFolder(path); err != nil {
		return err
	}
	if err := s.disk.SyncFolder(parent); err != nil {
		return err
	}
	s.synced.Store(path, nil)
	return nil
}

// system implements fileSystem with the operating system's calls.
type system struct{}

func (system) MakeFolder(path string) error {
	if err := os.Mkdir(path, folderMode); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func (system) Create(path string) (diskFile, error) {
	// The file mode is permissive, so the folder's permissions decide who may read the file.
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return nil, err // avoid returning a nil *os.File in a non-nil interface
	}
	return f, nil
}

func (system) Rename(from, to string) error { return os.Rename(from, to) }
func (system) Link(from, to string) error   { return os.Link(from, to) }
func (system) Remove(path string) error     { return os.Remove(path) }

// unsyncedDisk never syncs, so the operating system decides when data reaches the disk.
type unsyncedDisk struct{ system }

func (unsyncedDisk) MakeFolder(path string) error { return os.MkdirAll(path, folderMode) }
func (unsyncedDisk) SyncFolder(string) error      { return nil }

func (u unsyncedDisk) Create(path string) (diskFile, error) {
	f, err := u.system.Create(path)
	if err != nil {
		return nil, err
	}
	return unsyncedFile{f}, nil
}

type unsyncedFile struct{ diskFile }

func (unsyncedFile) Sync() error { return nil }
