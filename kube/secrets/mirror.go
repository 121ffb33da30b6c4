// Package secrets mirrors Secrets to files. Clients reread the files whenever they connect, so changing a Secret rotates their
// credentials.
//
//	Secret --polled--> Mirror --> DIR/<who>/<key> --> natsbackend, kafkabackend, S3
//
// Granted provides workflows with Secrets from their own namespaces, and keeps these only in memory.
//
// Secrets are polled by name, because a watch would need permission to list them.
//
// # Goroutines
//
// The package starts none. The caller runs Mirror.Run.
package secrets

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// Role is the name of the Role that says which Secrets may be read.
const Role = "sidestep-secrets"

// poll is how often Secrets are reread.
const poll = 10 * time.Second

// Mirror copies Secrets of one namespace to files. It is safe for concurrent use. Its fields must not change after first use.
type Mirror struct {
	// Reader reads from the API server.
	Reader    client.Reader
	Namespace string
	// Dir is a directory on an in-memory file system. It is created if it is missing.
	Dir    string
	Logger *slog.Logger

	mu     sync.Mutex
	folder map[string]*folder // keyed by the name passed to Keep
}

type folder struct {
	secret string
	keys   map[string][]byte
}

// Keep writes each key of a Secret to the file Dir/<who>/<key>, and keeps the files up to date. It returns their paths by key. If the
// subdirectory already mirrors another Secret, the new Secret replaces it.
func (m *Mirror) Keep(ctx context.Context, who, secret string) (map[string]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	data, err := m.read(ctx, secret)
	if err != nil {
		return nil, err
	}
	if m.folder == nil {
		m.folder = make(map[string]*folder)
	}
	f := m.folder[who]
	if f == nil {
		f = new(folder)
		m.folder[who] = f
	}
	f.secret = secret
	if err := m.write(who, f, data); err != nil {
		return nil, err
	}
	files := make(map[string]string, len(data))
	for key := range data {
		files[key] = filepath.Join(m.Dir, who, key)
	}
	return files, nil
}

// Run calls Refresh periodically until ctx ends.
func (m *Mirror) Run(ctx context.Context) {
	tick := time.NewTicker(poll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		m.Refresh(ctx)
	}
}

// Refresh rereads all mirrored Secrets. If a read fails, the files stay unchanged, because the API server may just be down.
func (m *Mirror) Refresh(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, who := range slices.Sorted(maps.Keys(m.folder)) {
		f := m.folder[who]
		data, err := m.read(ctx, f.secret)
		if err == nil {
			err = m.write(who, f, data)
		}
		if err != nil && ctx.Err() == nil {
			m.Logger.Warn("a Secret cannot be looked at; going on with what it was", "secret", f.secret, "error", err)
		}
	}
}

func (m *Mirror) read(ctx context.Context, name string) (map[string][]byte, error) {
	s := new(corev1.Secret)
	err := m.Reader.Get(ctx, types.NamespacedName{Namespace: m.Namespace, Name: name}, s)
	switch {
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("may not read Secret %s/%s: add it to the resourceNames of the Role %s", m.Namespace, name, Role)
	case err != nil:
		return nil, fmt.Errorf("read Secret %s/%s: %w", m.Namespace, name, err)
	}
	for key := range s.Data {
		if key != filepath.Base(key) || strings.HasPrefix(key, "..") { // guard against path traversal, as the API server also does
			return nil, fmt.Errorf("read Secret %s/%s: key %q is no name of a file", m.Namespace, name, key)
		}
	}
	return s.Data, nil
}

// write updates the files to match data, replacing each one atomically.
func (m *Mirror) write(who string, f *folder, data map[string][]byte) error {
	dir := filepath.Join(m.Dir, who)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("keep Secret %s: %w", f.secret, err)
	}
	if f.keys == nil {
		f.keys = make(map[string][]byte)
	}
	var errs []error
	for key, value := range data {
		if was, known := f.keys[key]; known && bytes.Equal(was, value) {
			continue
		}
		if err := replace(filepath.Join(dir, key), value); err != nil {
			errs = append(errs, err)
			continue
		}
		f.keys[key] = bytes.Clone(value)
	}
	for key := range f.keys {
		if _, still := data[key]; still {
			continue
		}
		if err := os.Remove(filepath.Join(dir, key)); err != nil && !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
		delete(f.keys, key)
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("keep Secret %s: %w", f.secret, err)
	}
	return nil
}

func replace(file string, content []byte) error {
	temp, err := os.CreateTemp(filepath.Dir(file), "..new")
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name()) // clean up after a failure; does nothing after a successful rename
	_, err = temp.Write(content)
	if err = errors.Join(err, temp.Close()); err != nil {
		return err
	}
	return os.Rename(temp.Name(), file)
}
