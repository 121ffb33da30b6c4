package sidecar

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Keys loads the public keys that verify routing slips. Each file has one or more Ed25519 keys, as PEM blocks of type PUBLIC KEY.
type Keys struct {
	// Files are the paths of the key files, which are read in order. At least one is required.
	Files []string
	// Every is how often Watch rereads the files; 5 s if zero.
	Every time.Duration
	// Await lets Load succeed if a file does not exist yet. No key is trusted until the file exists.
	Await bool
	// Trust is called with the keys whenever they change.
	Trust func([]ed25519.PublicKey) error
	// Logger gets the errors that occur after the first successful read.
	Logger *slog.Logger

	last     []byte // the file's content at the last read
	awaiting bool
}

// maxKeyFile is the maximum size of a key file, in bytes.
const maxKeyFile = 64 << 10

// Load reads the files, and calls Trust with the keys if anything has changed.
func (k *Keys) Load() error {
	var all []byte
	var keys []ed25519.PublicKey
	for _, name := range k.Files {
		b, err := readFile(name)
		if errors.Is(err, fs.ErrNotExist) && k.Await && k.last == nil {
			if !k.awaiting {
				k.Logger.Warn("trusts nobody yet: waiting for keys", "file", name)
			}
			k.awaiting = true
			return nil
		}
		if err != nil {
			return fmt.Errorf("read trusted keys: %w", err)
		}
		some, err := parseKeys(b)
		if err != nil {
			return fmt.Errorf("read trusted keys: %s: %w", name, err)
		}
		keys = append(keys, some...)
		all = append(append(all, b...), 0)
	}
	if len(keys) > wire.MaxKeys {
		return fmt.Errorf("read trusted keys: there are %d, at most %d can be", len(keys), wire.MaxKeys)
	}
	if k.last != nil && bytes.Equal(all, k.last) {
		return nil
	}
	if err := k.Trust(keys); err != nil {
		return err
	}
	k.last = all
	return nil
}

// Watch reloads the files periodically until ctx ends. If a reload fails, the previous keys stay in use.
func (k *Keys) Watch(ctx context.Context) {
	every := k.Every
	if every == 0 {
		every = 5 * time.Second
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	failed := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		text := ""
		if err := k.Load(); err != nil {
			text = err.Error()
		}
		if text != "" && text != failed {
			k.Logger.Warn("the trusted keys stay as they were", "error", text)
		}
		failed = text
	}
}

func readFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxKeyFile+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxKeyFile {
		return nil, fmt.Errorf("%s has more than %d bytes", name, maxKeyFile)
	}
	return notation.UTF8(b), nil
}

// parseKeys parses PEM-encoded public keys. It rejects other PEM blocks, above all private keys, which must never be in a pod.
func parseKeys(b []byte) ([]ed25519.PublicKey, error) {
	var keys []ed25519.PublicKey
	for {
		block, rest := pem.Decode(b)
		if block == nil {
			break
		}
		b = rest
		if block.Type != "PUBLIC KEY" {
			return nil, fmt.Errorf("a PEM block of type %q: want PUBLIC KEY", block.Type)
		}
		key, err := x509.ParsePKIXPublicKey(block.Bytes)
		if err != nil {
			return nil, err
		}
		ed, ok := key.(ed25519.PublicKey)
		if !ok {
			return nil, fmt.Errorf("a %T: want an Ed25519 public key", key)
		}
		keys = append(keys, ed)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("no PEM block: want Ed25519 public keys")
	}
	return keys, nil
}
