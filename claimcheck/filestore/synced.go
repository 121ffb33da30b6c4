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

// OpenSynced is Open for payloads that must survive a loss of power: when Put returns, the payload
// and its name are on the disk. Use it with a log that syncs each write, since a record is of no
// use without its payload.
func OpenSynced(dir string) (claimcheck.Store, error) { return syncedFile(dir, system{}) }

func syncedFile(dir string, d fileSystem) (claimcheck.Store, error) {
	there := above(dir)
	s, err := openFolder(dir, d)
	if err != nil {
		return nil, err
	}
	// Sync the names of the folder and of the parents that were made for it.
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

// fileSystem is the file system calls of a writer. Tests replace it to cut its power.
type fileSystem interface {
	// MakeFolder makes a folder whose parent is there. An existing folder is no error.
	MakeFolder(path string) error
	// Create makes a file that is not there yet.
	Create(path string) (diskFile, error)
	Rename(from, to string) error
	// Link gives a file a second name, and fails if that is taken.
	Link(from, to string) error
	Remove(path string) error
	// SyncFolder writes the names in a folder to the disk, and not the files.
	SyncFolder(path string) error
}

// diskFile is written to.
type diskFile interface {
	io.WriteCloser
	// Sync writes the file's content to the disk, and not its name.
	Sync() error
}

// writer writes files in an order that leaves either all of one or nothing, whenever
// the power goes:
//
//	x.123.tmp: write, sync --> rename to x --> sync the folder --> Put returns
type writer struct {
	dir  string
	disk fileSystem
	// named are the folders whose own names are on the disk. Others may have made
	// them, and not have synced them yet.
	named sync.Map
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
	if err != nil && noFormer != nil { // a replaced object must not go missing
		return errors.Join(err, s.remove(path))
	}
	return err
}

// putNew is put, but fails with fs.ErrExist if the file is there.
func (s *writer) putNew(path string, src *storeio.Source) error {
	part, err := s.write(path, src)
	if err != nil {
		return err
	}
	if err = s.disk.Link(part, path); errors.Is(err, syscall.EPERM) { // so Linux says that a file system has no hard links
		err = fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	}
	if err := errors.Join(err, s.remove(part)); err != nil {
		return err
	}
	return s.disk.SyncFolder(filepath.Dir(path)) // after an error the file stays: others may have read it
}

// write returns the temporary name of a new file beside path.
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
		s.named.Clear() // somebody has removed the folder
	}
}

// remove deletes the leftovers of a failed put.
func (s *writer) remove(path string) error {
	if err := s.disk.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// makeFolder makes a folder below s.dir, with its parents, and syncs their names.
func (s *writer) makeFolder(path string) error {
	if _, ok := s.named.Load(path); ok || path == s.dir {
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
	s.named.Store(path, nil)
	return nil
}

// system is the disk of the operating system.
type system struct{}

func (system) MakeFolder(path string) error {
	if err := os.Mkdir(path, folderMode); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func (system) Create(path string) (diskFile, error) {
	// Others may read it if the folder lets them.
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return nil, err // not a diskFile that is a nil *os.File
	}
	return f, nil
}

func (system) Rename(from, to string) error { return os.Rename(from, to) }
func (system) Link(from, to string) error   { return os.Link(from, to) }
func (system) Remove(path string) error     { return os.Remove(path) }

// unsyncedDisk leaves it to the operating system when data reaches the disk.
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
