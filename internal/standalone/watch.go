package standalone

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// debounce is how long files must be unchanged before they are read, because editors write in several steps.
const debounce = 200 * time.Millisecond

// watcher detects edits to files, starting when the watcher is opened. It follows symlinks, both in its paths and inside the
// folders that those paths lead to.
//
//	-f flow.yaml --> /config/flow.yaml --> /config/..data/flow.yaml --> /config/..2026/flow.yaml
//	                 (a mounted ConfigMap: ..data is replaced when it changes)
//
// It watches folders rather than files, because editors replace a file with a new one of the same name. Kubernetes does the same
// with a symlink.
type watcher struct {
	notify    *fsnotify.Watcher
	paths     []string // the configured paths, with symlinks unresolved
	recursive bool
	names     map[string]bool // the resolved paths, and the symlinks that lead to them
	folders   map[string]bool // the folders whose YAML files are read
}

func openWatcher(paths []string, recursive bool) (*watcher, error) {
	n, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, fmt.Errorf("watch files: %w", err)
	}
	w := &watcher{notify: n, paths: paths, recursive: recursive}
	if err := w.rescan(); err != nil {
		n.Close()
		return nil, err
	}
	return w, nil
}

// rescan resolves the paths and watches the resulting folders. Any change on disk may alter what the paths resolve to.
func (w *watcher) rescan() error {
	// A subfolder that is created before its new parent is watched causes no event, so scan until the folders stay the same.
	for scans := 1; ; scans++ {
		before := w.folders
		if err := w.scan(); !w.recursive || scans == maxScans || maps.Equal(before, w.folders) {
			return err
		}
	}
}

// maxScans keeps a tree that changes all the time from holding up an edit.
const maxScans = 4

func (w *watcher) scan() error {
	w.names, w.folders = make(map[string]bool), make(map[string]bool)
	for _, path := range w.paths {
		if path == stdin {
			continue
		}
		at, err := w.follow(path)
		if err != nil {
			return err
		}
		for _, dir := range (manifest.Loader{Recursive: w.recursive}).Folders(at) {
			if err := w.addFolder(dir); err != nil {
				return err
			}
		}
	}
	// Renew the existing watches, too, because a folder may have been replaced by another of the same name.
	for _, dir := range w.notify.WatchList() {
		_ = w.notify.Remove(dir)
	}
	var errs []error
	for dir := range w.watched() {
		if err := w.notify.Add(dir); err != nil {
			errs = append(errs, fmt.Errorf("watch %s: %w", dir, err))
		}
	}
	return errors.Join(errs...)
}

// addFolder adds dir to w.folders, and follows the symlinks among its manifests.
func (w *watcher) addFolder(dir string) error {
	w.folders[dir] = true
	entries, _ := os.ReadDir(dir) // loading the files reports the error
	for _, e := range entries {
		if e.Type()&fs.ModeSymlink != 0 && isManifest(e.Name()) {
			if _, err := w.follow(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// watched returns the folders in which something may change.
func (w *watcher) watched() map[string]bool {
	dirs := maps.Clone(w.folders)
	for name := range w.names {
		dirs[filepath.Dir(name)] = true
	}
	return dirs
}

// stdin is the path that stands for standard input, which is read once and not watched.
const stdin = "-"

// maxLinks is the maximum number of symlinks that are followed in one path.
const maxLinks = 40

// follow resolves path and returns the result. It adds the result, and every symlink that it passes, to w.names.
func (w *watcher) follow(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", fmt.Errorf("watch %s: %w", path, err)
	}
	at, rest := splitPath(path)
	links := 0
	for len(rest) > 0 && links < maxLinks {
		next := filepath.Join(at, rest[0])
		rest = rest[1:]
		to, err := os.Readlink(next)
		if err != nil {
			at = next // not a symlink
			continue
		}
		links++
		w.names[next] = true
		root, elements := splitPath(filepath.FromSlash(to))
		if filepath.IsAbs(to) {
			at = root
		}
		rest = append(elements, rest...)
	}
	w.names[at] = true
	return at, nil
}

// splitPath splits path into its root and its elements. The root, which matters only for an absolute path, is / on Unix, and C:\
// or \\server\share\ on Windows.
func splitPath(path string) (root string, names []string) {
	const separator = string(filepath.Separator)
	volume := filepath.VolumeName(path)
	return volume + separator, strings.Split(path[len(volume):], separator)
}

// close stops watching. It does nothing if w is nil.
func (w *watcher) close() {
	if w != nil {
		w.notify.Close()
	}
}

// run invokes the callback whenever the files have changed, until ctx ends.
func (w *watcher) run(ctx context.Context, logger *slog.Logger, changed func()) {
	quiet := time.NewTimer(0)
	<-quiet.C
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-w.notify.Events:
			if e.Op != fsnotify.Chmod && w.concerns(e.Name) {
				quiet.Reset(debounce)
			}
		case err := <-w.notify.Errors:
			logger.Warn("watching files: some changes may have been missed", "error", err)
			quiet.Reset(debounce)
		case <-quiet.C:
			// Update the watches before the files are read, so that no edit is missed.
			if err := w.rescan(); err != nil {
				logger.Warn("watching files: some changes may be missed", "error", err)
			}
			changed()
		}
	}
}

// concerns reports whether a change to the named file affects the manifests. Unrelated files must be ignored, because a file that
// changes constantly, such as a log file, would keep resetting the debounce timer.
func (w *watcher) concerns(name string) bool {
	name = filepath.Clean(name)
	base := filepath.Base(name)
	// The prefix ".." matches the symlink ..data, which Kubernetes replaces when a mounted ConfigMap changes.
	return w.names[name] || w.folders[filepath.Dir(name)] && (isManifest(base) || strings.HasPrefix(base, "..") || w.isSubfolder(name))
}

// isSubfolder reports whether name is a subfolder whose files are read, or was one at the last scan.
func (w *watcher) isSubfolder(name string) bool {
	if !w.recursive || strings.HasPrefix(filepath.Base(name), ".") {
		return false
	}
	info, err := os.Lstat(name)
	return w.folders[name] || err == nil && info.IsDir()
}

// isManifest reports whether a file with this name is loaded when its folder is given as a path.
func isManifest(base string) bool {
	switch strings.ToLower(filepath.Ext(base)) {
	case ".yaml", ".yml", ".json":
		return !strings.HasPrefix(base, ".")
	}
	return false
}
