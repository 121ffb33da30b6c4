package standalone

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAStateFileThatIsMissingIsRestoredWithItsKeyAndPositions(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("a.yaml", sequenceYAML("seq", "Never", s.step("a"), s.step("b")))
	release := s.stall("a")
	r := s.start(func(c *Config) { c.Drain = 0 })
	r.accept("/default/seq-kn-sequence-0", "1", "2", "3")
	r.stop()
	if err := r.end(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(s.data, stateFile)
	before := readFile(t, file)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	wantMode(t, mustOpen(t, s.data).copyPath(), 0o600)
	if !bytes.Equal(readFile(t, file), before) {
		t.Error("the file is not what it was")
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	release()
	r = s.start()
	s.wantDelivered("b", "1", "2", "3")
	if r.logs.find("WARN the state file was missing") == "" {
		t.Error("the log does not say it")
	}
}

func TestALogWithoutAnyStateIsRefusedWithWhatToDo(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(string) error{
		"no copy":       os.Remove,
		"a copy cut":    func(file string) error { return os.Truncate(file, 20) },
		"an empty copy": func(file string) error { return os.Truncate(file, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.write("a.yaml", channelYAML)
			r := s.start()
			r.accept("/default/other", "1")
			r.stop()
			if err := r.end(); err != nil {
				t.Fatal(err)
			}
			st := mustOpen(t, s.data)
			if err := os.Remove(st.path); err != nil {
				t.Fatal(err)
			}
			if err := damage(st.copyPath()); err != nil {
				t.Fatal(err)
			}
			err := s.begin().end()
			for _, want := range []string{st.path + " is missing", "backup", "--data", "delete " + filepath.Dir(st.copyPath())} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want it to say %q", err, want)
				}
			}
			if _, err := os.Stat(st.path); !os.IsNotExist(err) {
				t.Errorf("a file was made: %v", err)
			}
			// Delete the folder with the logs, as the startup error advises. The process must then start.
			if err := os.RemoveAll(filepath.Dir(st.copyPath())); err != nil {
				t.Fatal(err)
			}
			s.start()
		})
	}
}

func TestADamagedStateFileNamesItsCopy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := mustOpen(t, dir)
	if err := os.Truncate(s.path, 20); err != nil {
		t.Fatal(err)
	}
	if _, err := openState(dir); err == nil || !strings.Contains(err.Error(), s.copyPath()+" is a copy") {
		t.Errorf("got %v, want to be told of the copy", err)
	}
	if err := os.Remove(s.path); err != nil {
		t.Fatal(err)
	}
	if again := mustOpen(t, dir); !bytes.Equal(again.Key, s.Key) {
		t.Error("it has another key")
	}
}

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
