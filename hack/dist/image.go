package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// Tools find an image's name in different places. containerd (ctr, kind, newer Docker) and skopeo each read their own annotation
// in index.json. Older Docker reads manifest.json, which cannot express architectures.
const (
	containerdName = "io.containerd.image.name"
	skopeoName     = "org.opencontainers.image.ref.name"
)

// images writes one multi-platform image archive for each cluster program. It returns the digests, keyed by program name.
func (r *release) images(built []program) (map[string]string, error) {
	base, err := r.base()
	if err != nil {
		return nil, err
	}
	digests := make(map[string]string)
	for _, name := range onCluster {
		var parts []v1.Image
		var adds []mutate.IndexAddendum
		for _, p := range built {
			if p.os != "linux" || p.name != name {
				continue
			}
			image, err := r.image(p, base)
			if err != nil {
				return nil, fmt.Errorf("image of %s for %s: %w", name, p.platform, err)
			}
			parts = append(parts, image)
			adds = append(adds, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{
				Platform: &v1.Platform{OS: p.os, Architecture: p.arch},
			}})
		}
		if len(parts) == 0 {
			continue
		}
		index := mutate.IndexMediaType(mutate.AppendManifests(empty.Index, adds...), types.OCIImageIndex)
		digest, err := index.Digest()
		if err != nil {
			return nil, err
		}
		digests[name] = digest.String()
		if err := r.pack(name, index, parts); err != nil {
			return nil, fmt.Errorf("archive of %s: %w", name, err)
		}
	}
	return digests, nil
}

// image builds the container image of one program on top of the base layer.
func (r *release) image(p program, base v1.Layer) (v1.Image, error) {
	content, err := os.ReadFile(p.path)
	if err != nil {
		return nil, err
	}
	terms, err := r.terms([]program{p})
	if err != nil {
		return nil, err
	}
	files := []file{{"app", 0o755, content}, {"licenses/", 0o755, nil}}
	for _, f := range terms {
		files = append(files, file{"licenses/" + f.name, f.mode, f.content})
	}
	top, err := r.layer(files)
	if err != nil {
		return nil, err
	}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	if image, err = mutate.AppendLayers(image, base, top); err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, config.Created = p.os, p.arch, v1.Time{Time: r.date}
	config.Config = v1.Config{
		Entrypoint: []string{"/app"}, User: "65532:65532", WorkingDir: "/",
		Env: []string{"PATH=/", "SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt"},
		Labels: map[string]string{
			"org.opencontainers.image.title":    "sidestep " + p.name,
			"org.opencontainers.image.version":  r.version,
			"org.opencontainers.image.revision": r.commit,
			"org.opencontainers.image.source":   "https://github.com/sidestep-dev/sidestep",
			"org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
	return mutate.ConfigFile(image, config)
}

// base returns a layer with the files that a static binary needs: users, CA certificates and /tmp.
func (r *release) base() (v1.Layer, error) {
	var roots bytes.Buffer
	for root := range bundle.Roots() { // Mozilla's root certificates, at the version pinned in go.mod
		if err := pem.Encode(&roots, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}); err != nil {
			return nil, err
		}
	}
	return r.layer([]file{
		{"etc/", 0o755, nil},
		{"etc/passwd", 0o644, []byte("root:x:0:0:root:/root:/sbin/nologin\nnonroot:x:65532:65532:nonroot:/home/nonroot:/sbin/nologin\n")},
		{"etc/group", 0o644, []byte("root:x:0:\nnonroot:x:65532:\n")},
		{"etc/ssl/", 0o755, nil},
		{"etc/ssl/certs/", 0o755, nil},
		{"etc/ssl/certs/ca-certificates.crt", 0o644, roots.Bytes()},
		{"tmp/", 0o1777, nil},
	})
}

// layer builds an image layer from files. Names that end with a slash are directories.
func (r *release) layer(files []file) (v1.Layer, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range files {
		h := &tar.Header{Name: f.name, Mode: f.mode, Size: int64(len(f.content)), ModTime: r.date}
		if strings.HasSuffix(f.name, "/") {
			h.Typeflag = tar.TypeDir
		}
		if err := put(w, h, f.content); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(out.Bytes())), nil },
		tarball.WithMediaType(types.OCILayer))
}

func put(w *tar.Writer, h *tar.Header, content []byte) error {
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}

// pack writes an OCI archive that older versions of Docker read as well.
func (r *release) pack(name string, index v1.ImageIndex, parts []v1.Image) error {
	dir, err := os.MkdirTemp("", "sidestep-image")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	digest, err := index.Digest()
	if err != nil {
		return err
	}
	path, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	repository := r.registry + "/" + name
	// Name the image by both version and digest. The install file refers to the digest, so a node that has imported the archive
	// needs no registry.
	for _, names := range []map[string]string{
		{containerdName: repository + ":" + r.version, skopeoName: r.version},
		{containerdName: repository + "@" + digest.String()},
	} {
		if err := path.AppendIndex(index, layout.WithAnnotations(names)); err != nil {
			return err
		}
	}
	docker, err := forDocker(repository+":"+r.version, parts)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "manifest.json"), docker, 0o600); err != nil {
		return err
	}
	return r.tarFolder(fmt.Sprintf("sidestep-%s-%s-image.tar", r.version, name), dir)
}

// forDocker returns a manifest.json in the format of "docker save", with a separate tag for each architecture.
func forDocker(tag string, parts []v1.Image) ([]byte, error) {
	type entry struct {
		Config   string
		RepoTags []string
		Layers   []string
	}
	var list []entry
	blob := func(h v1.Hash) string { return "blobs/" + h.Algorithm + "/" + h.Hex }
	for _, image := range parts {
		m, err := image.Manifest()
		if err != nil {
			return nil, err
		}
		config, err := image.ConfigFile()
		if err != nil {
			return nil, err
		}
		e := entry{Config: blob(m.Config.Digest), RepoTags: []string{tag + "-" + config.Architecture}}
		for _, l := range m.Layers {
			e.Layers = append(e.Layers, blob(l.Digest))
		}
		list = append(list, e)
	}
	return json.Marshal(list)
}
