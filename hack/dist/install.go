package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// install renders config/ as one file that names images by their digests.
func (r *release) install(ctx context.Context, digests map[string]string) error {
	text, err := r.command(ctx, []string{"STORE=1"}, filepath.Join(r.root, "hack", "release"), r.registry, r.version)
	if err != nil {
		return err
	}
	return r.write("sidestep-"+r.version+".yaml", []byte(r.byDigest(text, digests)))
}

// byDigest appends the digest to each image reference in text.
func (r *release) byDigest(text string, digests map[string]string) string {
	for name, digest := range digests {
		tagged := r.registry + "/" + name + ":" + r.version
		text = strings.ReplaceAll(text, tagged, tagged+"@"+digest)
	}
	return text
}

// template is the Helm chart without its Kubernetes objects, which come from config/.
//
//go:embed all:chart
var template embed.FS

// chart packs the template together with the unmodified files of config/. templates/_change.tpl applies the Helm values to them.
func (r *release) chart(digests map[string]string) error {
	files, err := r.chartFiles(digests)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	w := tar.NewWriter(z)
	for _, f := range files {
		h := &tar.Header{Name: "sidestep/" + f.name, Mode: f.mode, Size: int64(len(f.content)), ModTime: r.date}
		if err := put(w, h, f.content); err != nil {
			return err
		}
	}
	if err := errors.Join(w.Close(), z.Close()); err != nil {
		return err
	}
	return r.write("sidestep-"+strings.TrimPrefix(r.version, "v")+".tgz", out.Bytes())
}

func (r *release) chartFiles(digests map[string]string) ([]file, error) {
	var files []file
	err := fs.WalkDir(template, "chart", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := template.ReadFile(path)
		if err != nil {
			return err
		}
		files = append(files, file{strings.TrimPrefix(path, "chart/"), 0o644, r.fill(text, digests)})
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, pattern := range []string{"[0-9]*.yaml", "mesh/*.yaml", "serving/*.yaml", "tls/*.yaml", "monitoring/*.yaml"} {
		paths, err := filepath.Glob(filepath.Join(r.root, "config", pattern))
		if err != nil {
			return nil, err
		}
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			name, err := filepath.Rel(r.root, path)
			if err != nil {
				return nil, err
			}
			files = append(files, file{filepath.ToSlash(name), 0o644, text})
		}
	}
	// Helm expects Chart.yaml to come first in the archive.
	slices.SortStableFunc(files, func(a, b file) int {
		switch {
		case a.name == "Chart.yaml":
			return -1
		case b.name == "Chart.yaml":
			return 1
		}
		return strings.Compare(a.name, b.name)
	})
	return files, nil
}

// fill replaces the placeholders in text with this release's version, registry and digests.
func (r *release) fill(text []byte, digests map[string]string) []byte {
	pairs := []string{"VERSION", strings.TrimPrefix(r.version, "v"), "REGISTRY", r.registry}
	for _, name := range onCluster {
		pairs = append(pairs, fmt.Sprintf("DIGEST-OF-%s", strings.ToUpper(name)), digests[name])
	}
	return []byte(strings.NewReplacer(pairs...).Replace(string(text)))
}
