package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// folders holds the demo's working directories.
type folders struct {
	bin      string // compiled binaries
	samples  string // sample YAML, rewritten with this run's addresses
	log      string // the dispatcher's data
	pictures string // files that the steps write

	remove []string // directories to delete at the end
}

// makeFolders creates the directories. The dispatcher's data and the pictures go into the given directory or, if that is "", into
// a temporary one. In the latter case, only the pictures remain after the demo.
func makeFolders(data string) (*folders, error) {
	work, err := os.MkdirTemp("", "sidestep-demo-")
	if err != nil {
		return nil, fmt.Errorf("make folder: %w", err)
	}
	f := &folders{
		bin:      filepath.Join(work, "bin"),
		samples:  filepath.Join(work, "samples"),
		log:      filepath.Join(work, "log"),
		pictures: filepath.Join(work, "pictures"),
	}
	f.remove = []string{f.bin, f.samples, f.log}
	if data != "" {
		// The path must be absolute, because the children have their own working directory.
		if data, err = filepath.Abs(data); err != nil {
			return nil, errors.Join(fmt.Errorf("find folder: %w", err), os.RemoveAll(work))
		}
		f.log, f.pictures = filepath.Join(data, "log"), filepath.Join(data, "pictures")
		f.remove = []string{work}
	}
	for _, dir := range []string{f.bin, f.samples, f.log, f.pictures} {
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return nil, errors.Join(fmt.Errorf("make folder: %w", err), os.RemoveAll(work))
		}
	}
	return f, nil
}

// clean removes the temporary directories, and the pictures directory if it is empty.
func (f *folders) clean() error {
	var errs []error
	for _, dir := range f.remove {
		errs = append(errs, os.RemoveAll(dir))
	}
	// os.Remove fails on a non-empty directory, which preserves any pictures.
	_ = os.Remove(f.pictures)
	_ = os.Remove(filepath.Dir(f.pictures))
	return errors.Join(errs...)
}
