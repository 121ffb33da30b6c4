package standalone

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"
)

// mount is a folder with one file, laid out like a ConfigMap that Kubernetes has mounted.
type mount struct {
	dir string
	n   int
}

func (m *mount) write(content string) error {
	m.n++
	version := "..2026_" + strconv.Itoa(m.n)
	err := errors.Join(
		os.MkdirAll(filepath.Join(m.dir, version), 0o700),
		os.WriteFile(filepath.Join(m.dir, version, "flow.yaml"), []byte(content), 0o600),
		os.Symlink(version, filepath.Join(m.dir, "..data_tmp")),
		os.Rename(filepath.Join(m.dir, "..data_tmp"), filepath.Join(m.dir, "..data")),
	)
	if m.n == 1 {
		return errors.Join(err, os.Symlink(filepath.Join("..data", "flow.yaml"), filepath.Join(m.dir, "flow.yaml")))
	}
	return errors.Join(err, os.RemoveAll(filepath.Join(m.dir, "..2026_"+strconv.Itoa(m.n-1))))
}

// Later edits must be detected too, even if the first edit changed the target of a symlink.
func TestFilesAreWatchedForWhatTheyLeadTo(t *testing.T) {
	t.Parallel()
	write := func(name, content string) error { return os.WriteFile(name, []byte(content), 0o600) }
	for name, set := range map[string]func(dir string) (path string, edit func(content string) error){
		"a file of a mounted ConfigMap": func(dir string) (string, func(string) error) {
			return filepath.Join(dir, "flow.yaml"), (&mount{dir: dir}).write
		},
		"a mounted ConfigMap": func(dir string) (string, func(string) error) { return dir, (&mount{dir: dir}).write },
		"a link to a file of a mounted ConfigMap": func(dir string) (string, func(string) error) {
			link := filepath.Join(dir, "link.yaml")
			_ = os.Symlink(filepath.Join(dir, "config", "flow.yaml"), link)
			return link, (&mount{dir: filepath.Join(dir, "config")}).write
		},
		"a link to a mounted ConfigMap": func(dir string) (string, func(string) error) {
			link := filepath.Join(dir, "link")
			_ = os.Symlink("config", link)
			return link, (&mount{dir: filepath.Join(dir, "config")}).write
		},
		"a file beneath a link": func(dir string) (string, func(string) error) {
			_ = errors.Join(os.Mkdir(filepath.Join(dir, "a"), 0o700), os.Symlink("a", filepath.Join(dir, "link")))
			return filepath.Join(dir, "link", "flow.yaml"), func(s string) error { return write(filepath.Join(dir, "a", "flow.yaml"), s) }
		},
		"a link in a folder": func(dir string) (string, func(string) error) {
			_ = errors.Join(os.Mkdir(filepath.Join(dir, "a"), 0o700), os.Symlink("../flow", filepath.Join(dir, "a", "flow.yaml")))
			return filepath.Join(dir, "a"), func(s string) error { return write(filepath.Join(dir, "flow"), s) }
		},
		"a link that is replaced, and then what it leads to": func(dir string) (string, func(string) error) {
			link, n := filepath.Join(dir, "link.yaml"), 0
			return link, func(s string) error {
				n++
				to := filepath.Join(dir, strconv.Itoa((n+1)/2), "flow")
				err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), write(to, s))
				if n%2 == 0 {
					return err
				}
				return errors.Join(err, os.Symlink(to, link+".tmp"), os.Rename(link+".tmp", link))
			}
		},
		"a folder that is replaced": func(dir string) (string, func(string) error) {
			flows, n := filepath.Join(dir, "flows"), 0
			return flows, func(s string) error {
				if n++; n%2 == 0 {
					return write(filepath.Join(flows, "flow.yaml"), s)
				}
				_ = os.Rename(flows, flows+strconv.Itoa(n))
				next := filepath.Join(dir, "next")
				return errors.Join(os.Mkdir(next, 0o700), write(filepath.Join(next, "flow.yaml"), s), os.Rename(next, flows))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path, edit := set(t.TempDir())
			if err := edit("0"); err != nil {
				t.Fatal(err)
			}
			w, err := openWatcher([]string{path}, false)
			if err != nil {
				t.Fatal(err)
			}
			defer w.close()
			changed := make(chan struct{}, 16)
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { w.run(ctx, slog.New(slog.DiscardHandler), func() { changed <- struct{}{} }) })
			defer running.Wait()
			defer stop()
			for i := range 4 {
				if err := edit(strconv.Itoa(i + 1)); err != nil {
					t.Fatal(err)
				}
				select {
				case <-changed:
				case <-time.After(testTimeout / 3):
					t.Fatalf("edit %d is not seen", i+1)
				}
			}
		})
	}
}
