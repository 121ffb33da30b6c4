package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// file is an entry of an archive.
type file struct {
	name    string
	mode    int64
	content []byte
}

// archives packs each platform's programs together with the required license texts.
func (r *release) archives(chosen []platform, built []program) error {
	for _, p := range chosen {
		var files []file
		var programs []program
		for _, b := range built {
			// The controller runs only in a cluster, so it ships only as an image.
			if b.String() != p.String() || b.name == "controller" {
				continue
			}
			content, err := os.ReadFile(b.path)
			if err != nil {
				return err
			}
			programs = append(programs, b)
			files = append(files, file{b.name + p.suffix(), 0o755, content})
		}
		terms, err := r.terms(programs)
		if err != nil {
			return err
		}
		files = append(files, terms...)
		name := fmt.Sprintf("sidestep-%s-%s-%s", r.version, p.os, p.arch)
		if err := r.archive(p.os == "windows", name, files); err != nil {
			return err
		}
	}
	return nil
}

func (r *release) archive(windows bool, name string, files []file) error {
	var out bytes.Buffer
	if windows {
		return errors.Join(r.zip(&out, name, files), r.write(name+".zip", out.Bytes()))
	}
	return errors.Join(r.tarball(&out, name, files), r.write(name+".tar.gz", out.Bytes()))
}

// tarball writes a .tar.gz archive with the files under the given folder.
func (r *release) tarball(out io.Writer, folder string, files []file) error {
	z := gzip.NewWriter(out)
	w := tar.NewWriter(z)
	for _, f := range files {
		h := &tar.Header{Name: folder + "/" + f.name, Mode: f.mode, Size: int64(len(f.content)), ModTime: r.date}
		if err := put(w, h, f.content); err != nil {
			return err
		}
	}
	return errors.Join(w.Close(), z.Close())
}

func (r *release) zip(out io.Writer, folder string, files []file) error {
	w := zip.NewWriter(out)
	for _, f := range files {
		h := &zip.FileHeader{Name: folder + "/" + f.name, Method: zip.Deflate, Modified: r.date}
		h.SetMode(fs.FileMode(f.mode))
		to, err := w.CreateHeader(h)
		if err != nil {
			return err
		}
		if _, err := to.Write(f.content); err != nil {
			return err
		}
	}
	return w.Close()
}

// tarFolder packs a directory into a tar file, with its entries sorted by name.
func (r *release) tarFolder(name, dir string) error {
	out, err := os.Create(filepath.Join(r.out, name))
	if err != nil {
		return err
	}
	defer out.Close()
	w := tar.NewWriter(out)
	var paths []string
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		return err
	}
	slices.Sort(paths)
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		h := &tar.Header{
			Name: filepath.ToSlash(strings.TrimPrefix(path, dir+string(filepath.Separator))),
			Mode: 0o644, Size: int64(len(content)), ModTime: r.date,
		}
		if err := put(w, h, content); err != nil {
			return err
		}
	}
	return errors.Join(w.Close(), out.Close())
}
