//go:build linux || darwin

package disk

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"
	"testing/iotest"
)

var data = bytes.Repeat([]byte("0123456789a"), PartSize/4)

func newSpool(t *testing.T, dir string) *Spool {
	s := NewSpool(dir)
	s.SetRoom(1 << 20)
	t.Cleanup(func() {
		if n := s.Used(); n != 0 {
			t.Errorf("%d bytes are left", n)
		}
	})
	return s
}

func TestAReaderGetsAllDataWhateverHappensToTheFile(t *testing.T) {
	for name, c := range map[string]struct {
		trouble func(*SpoolFile)
		want    error
	}{
		"nothing":                {func(*SpoolFile) {}, nil},
		"the room ends half way": {func(f *SpoolFile) { f.limit = PartSize }, ErrOverflow},
		"the last byte has none": {func(f *SpoolFile) { f.limit = int64(len(data)) - 1 }, ErrOverflow},
		"writes fail":            {func(f *SpoolFile) { f.file.Close() }, ErrOverflow},
	} {
		f := newSpool(t, t.TempDir()).Create(-1, 1)
		c.trouble(f)
		r, _ := f.Open()
		filled := make(chan error, 1)
		go func() {
			err := f.Fill(iotest.DataErrReader(bytes.NewReader(data)))
			f.Release()
			filled <- err
		}()
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s: read %d of %d bytes, %v", name, len(got), len(data), err)
		}
		if err := <-filled; !errors.Is(err, c.want) {
			t.Errorf("%s: Fill returned %v, want %v", name, err, c.want)
		}
		r.Close()
	}
}

func TestADamagedFileDoesNotPassForWhole(t *testing.T) {
	f := newSpool(t, t.TempDir()).Create(-1, 1)
	defer f.Release()
	if err := errors.Join(f.Fill(bytes.NewReader(data)), f.file.Truncate(10)); err != nil {
		t.Fatal(err)
	}
	r, _ := f.Open()
	defer r.Close()
	if _, err := io.ReadAll(r); !errors.Is(err, ErrUnreadable) || errors.Is(err, io.EOF) || !f.Unreadable() {
		t.Errorf("got %v, want ErrUnreadable", err)
	}
}

func TestAKillCanLeaveNothingInTheFolder(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{prefix + "1", "state.json"} {
		if err := os.WriteFile(dir+"/"+name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	defer newSpool(t, dir).Create(1, 1).Release()
	if left, _ := os.ReadDir(dir); len(left) != 1 || left[0].Name() != "state.json" {
		t.Errorf("the folder has %v, want only state.json", left)
	}
}

func TestAMissingFolderIsAMiss(t *testing.T) {
	if s := newSpool(t, t.TempDir()+"/missing"); s.Create(1, 1) != nil || s.Misses() != 1 || s.Room() != 0 {
		t.Errorf("got a file, %d misses, or %d bytes of room", s.Misses(), s.Room())
	}
}
