package filestore

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/internal/storeio"
)

var errPower = errors.New("the power is gone")

// powered is a disk that can simulate a power failure. Only synced file contents and synced directory entries survive.
type powered struct {
	system
	left  int                          // calls until the power fails; negative for never
	data  map[string]*bytes.Buffer     // synced content of each file, by path
	names map[string]map[string]string // synced entries of each folder: name to the file's original path
	made  map[string]string            // maps a file's current path to its original path
	// These disable file syncs and folder syncs, to prove that the test detects a missing sync.
	noSync, noNames bool
}

func newPowered(left int) *powered {
	return &powered{
		left: left, data: map[string]*bytes.Buffer{}, names: map[string]map[string]string{}, made: map[string]string{},
	}
}

func (p *powered) use() error {
	if p.left == 0 {
		return errPower
	}
	p.left--
	return nil
}

func (p *powered) MakeFolder(path string) error {
	if err := p.use(); err != nil {
		return err
	}
	return p.system.MakeFolder(path)
}

func (p *powered) Create(path string) (diskFile, error) {
	if err := p.use(); err != nil {
		return nil, err
	}
	f, err := p.system.Create(path)
	if err != nil {
		return nil, err
	}
	p.made[path], p.data[path] = path, new(bytes.Buffer)
	return &poweredFile{diskFile: f, of: p, path: path}, nil
}

func (p *powered) Rename(from, to string) error {
	if err := p.use(); err != nil {
		return err
	}
	p.made[to] = p.made[from]
	delete(p.made, from)
	return p.system.Rename(from, to)
}

func (p *powered) Remove(path string) error {
	if err := p.use(); err != nil {
		return err
	}
	delete(p.made, path)
	return p.system.Remove(path)
}

func (p *powered) SyncFolder(path string) error {
	if err := p.use(); err != nil {
		return err
	}
	if !p.noNames {
		p.names[path] = p.entries(path)
	}
	return nil
}

// entries maps the current names in a folder to each file's original path, or to "" for a subfolder.
func (p *powered) entries(path string) map[string]string {
	all := map[string]string{}
	found, err := os.ReadDir(path)
	if err != nil {
		panic(err)
	}
	for _, e := range found {
		all[e.Name()] = p.made[filepath.Join(path, e.Name())]
	}
	return all
}

type poweredFile struct {
	diskFile
	of      *powered
	path    string
	written bytes.Buffer
}

func (f *poweredFile) Write(b []byte) (int, error) {
	if err := f.of.use(); err != nil {
		return 0, err
	}
	f.written.Write(b)
	return f.diskFile.Write(b)
}

func (f *poweredFile) Sync() error {
	if err := f.of.use(); err != nil {
		return err
	}
	if !f.of.noSync {
		f.of.data[f.path] = bytes.NewBuffer(bytes.Clone(f.written.Bytes()))
	}
	return nil
}

// restore copies the files that survived the power failure to another folder. If "all" is set, unsynced directory entries survive
// too, because a disk may write them at any time.
func (p *powered) restore(t *testing.T, from, to string, all bool) {
	t.Helper()
	names := maps.Clone(p.names[from])
	if all {
		names = p.entries(from)
	}
	for name, made := range names {
		at := filepath.Join(to, name)
		if made != "" {
			if err := os.WriteFile(at, p.data[made].Bytes(), 0o600); err != nil {
				t.Fatal(err)
			}
			continue
		}
		if err := os.Mkdir(at, 0o700); err != nil {
			t.Fatal(err)
		}
		p.restore(t, filepath.Join(from, name), at, all)
	}
}

// putUntilPowerFails puts payloads until the power fails. It returns the payloads whose Put succeeded, and all payloads.
func putUntilPowerFails(t *testing.T, dir string, p *powered) (stored, all map[string]string) {
	t.Helper()
	stored = map[string]string{}
	all = map[string]string{
		"payload/a/1": strings.Repeat("one", storeio.CopySize), "payload/a/2": "two", "payload/b/1": "three", "renewed/a/1.2": "",
	}
	s, err := syncedFile(dir, p)
	if errors.Is(err, errPower) {
		return stored, all
	}
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, name := range []string{"payload/a/1", "payload/a/2", "payload/b/1", "renewed/a/1.2"} {
		switch err := s.Put(t.Context(), name, strings.NewReader(all[name])); {
		case err == nil:
			stored[name] = all[name]
		case !errors.Is(err, errPower) || !errors.Is(err, claimcheck.ErrUnavailable):
			t.Errorf("put %s: got %v", name, err)
		}
	}
	return stored, all
}

// faults returns a message for each payload in dir that is lost or damaged.
func faults(t *testing.T, dir string, stored, all map[string]string) (wrong []string) {
	t.Helper()
	for name, want := range all {
		got, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(name)))
		_, promised := stored[name]
		switch {
		case errors.Is(err, fs.ErrNotExist) && promised:
			wrong = append(wrong, name+" was stored, and is gone")
		case err == nil && string(got) != want:
			wrong = append(wrong, name+" is torn")
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			t.Fatal(err)
		}
	}
	return wrong
}

// cut stores payloads until p simulates a power failure, and returns a message for each that was lost or damaged.
func cut(t *testing.T, p *powered, all bool) (wrong []string, complete bool) {
	t.Helper()
	root, after := t.TempDir(), t.TempDir()
	dir := filepath.Join(root, "data", "claims")
	stored, every := putUntilPowerFails(t, dir, p)
	p.restore(t, root, after, all)
	return faults(t, filepath.Join(after, "data", "claims"), stored, every), len(stored) == len(every)
}

func TestWhatASyncedFolderHasStoredSurvivesALossOfPowerAtAnyMoment(t *testing.T) {
	t.Parallel()
	for _, all := range []bool{false, true} {
		complete := false
		for calls := 0; !complete; calls++ {
			var wrong []string
			if wrong, complete = cut(t, newPowered(calls), all); len(wrong) > 0 {
				t.Errorf("power gone after %d calls, unsynced names kept %v: %v", calls, all, wrong)
			}
			if calls > 1000 {
				t.Fatal("the payloads are never stored")
			}
		}
	}
}

// This tests the simulation itself: with syncs disabled, a power failure must lose data.
func TestLossOfPowerTakesWhatWasNotSynced(t *testing.T) {
	t.Parallel()
	data, names := newPowered(-1), newPowered(-1)
	data.noSync, names.noNames = true, true
	if wrong, _ := cut(t, data, false); len(wrong) == 0 {
		t.Error("data that was not synced is still there")
	}
	if wrong, _ := cut(t, names, false); len(wrong) == 0 {
		t.Error("names that were not synced are still there")
	}
}

// Put must not report success if the sync failed.
func TestPutFailsWhereSyncDoes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := &unsynced{}
	s, err := syncedFile(dir, p)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	p.broken = true
	if err := s.Put(t.Context(), "x", strings.NewReader("x")); !errors.Is(err, claimcheck.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
	if r, err := s.Open(t.Context(), "x", 0, -1); !errors.Is(err, claimcheck.ErrNotFound) {
		b, _ := io.ReadAll(r)
		t.Errorf("it is there: %q, %v", b, err)
	}
}

type unsynced struct {
	system
	broken bool
}

func (u *unsynced) SyncFolder(path string) error {
	if u.broken {
		return errors.New("input/output error")
	}
	return u.system.SyncFolder(path)
}

func TestAnObjectIsNotMissingAfterItsReplacementHasFailed(t *testing.T) {
	t.Parallel()
	p := &unsynced{}
	s, err := syncedFile(t.TempDir(), p)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, p.broken = range []bool{false, true} {
		if err := s.Put(t.Context(), "x", strings.NewReader("x")); (err != nil) != p.broken {
			t.Fatalf("put: %v", err)
		}
	}
	r, err := s.Open(t.Context(), "x", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
}

// withoutLinks is a file system without hard links, such as exFAT.
type withoutLinks struct{ system }

func (withoutLinks) Link(from, to string) error {
	return &os.LinkError{Op: "link", Old: from, New: to, Err: syscall.EPERM}
}

func TestAFolderWithoutHardLinksSaysThatItCannotCreate(t *testing.T) {
	t.Parallel()
	s, err := openFolder(t.TempDir(), withoutLinks{})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Create(t.Context(), "x", nil); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
