// Package signing manages an installation's signing keys. A key pair (slipkey.go) signs the instructions that dispatchers send to
// sidecars. The shared keys below sign the internal headers of records and the download URLs of payloads.
//
//	Secret sidestep-signing, renewed by kube/ring
//	  key   the signing key, for programs that support only one key
//	  keys  KEY            is the current signing key
//	        KEY next       is accepted, and will be the next signing key
//	        KEY former T   is accepted; it was the signing key until time T
//	        KEY leaked T   is accepted in stored records, but not in payload links
//	        KEY names      is never accepted; it is kept so that names derived from it stay the same
//
// Standalone processes that share a key use the same format in their key file.
//
// # Goroutines
//
// The package starts no goroutines. Follow blocks in the caller's goroutine.
package signing

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// File is the name of the file that lists all keys. It is in the same folder as the signing key's file.
const File = "keys"

// MinBytes is the minimum length of a key.
const MinBytes = 32

// Role is the purpose of a key.
type Role string

// The roles. The current signing key is listed first, and has the empty role.
const (
	Signs  Role = ""
	Next   Role = "next"
	Former Role = "former"
	Leaked Role = "leaked"
	Names  Role = "names"
)

// Key is one of an installation's signing keys.
type Key struct {
	Bytes []byte
	Role  Role
	// Until is when a former or leaked key was last used for signing.
	Until time.Time
}

// Parse reads the output of Format, or a single key. Its errors never contain key material.
func Parse(text []byte) ([]Key, error) {
	var keys []Key
	for i, line := range strings.Split(strings.TrimSpace(string(notation.UTF8(text))), "\n") {
		k, err := parseLine(strings.Fields(line))
		if err == nil && (i == 0) != (k.Role == Signs) {
			err = errors.New("want the key that signs in the first line, and no other there")
		}
		if err != nil {
			return nil, fmt.Errorf("signing keys, line %d: %w", i+1, err)
		}
		keys = append(keys, k)
	}
	return keys, nil
}

func parseLine(f []string) (k Key, err error) {
	if len(f) == 0 {
		return k, errors.New("is empty")
	}
	if k.Bytes, err = base64.RawURLEncoding.DecodeString(f[0]); err != nil || len(k.Bytes) < MinBytes {
		return k, fmt.Errorf("want at least %d bytes in base64url without padding", MinBytes)
	}
	if len(f) > 1 {
		k.Role = Role(f[1])
	}
	switch {
	case len(f) == 1, len(f) == 2 && (k.Role == Next || k.Role == Names):
		return k, nil
	case len(f) == 3 && (k.Role == Former || k.Role == Leaked):
		k.Until, err = time.Parse(time.RFC3339, f[2])
		return k, err
	}
	return k, errors.New("want a key, and one of: next, former TIME, leaked TIME, names")
}

// Format writes keys, the signing key first.
func Format(keys []Key) []byte {
	var b bytes.Buffer
	for _, k := range keys {
		b.WriteString(base64.RawURLEncoding.EncodeToString(k.Bytes))
		if k.Role != Signs {
			b.WriteString(" " + string(k.Role))
		}
		if !k.Until.IsZero() {
			b.WriteString(" " + k.Until.UTC().Format(time.RFC3339))
		}
		b.WriteByte('\n')
	}
	return b.Bytes()
}

// Replace rotates the keys: the Next key becomes the signing key, and the old keys only verify. Set leaked to make the old keys invalid
// for payload links; they still verify stored records.
func Replace(keys []Key, leaked bool, now time.Time) []Key {
	next := slices.IndexFunc(keys, func(k Key) bool { return k.Role == Next })
	signs := keys[next]
	signs.Role = Signs
	was := append(slices.Clone(keys[:next]), keys[next+1:]...)
	was[0].Role, was[0].Until = Former, now
	for i := range was {
		if leaked && was[i].Role != Names { // mark the older keys too: they were stored with the leaked one
			was[i].Role = Leaked
		}
	}
	return append([]Key{signs}, was...)
}

// Read loads the keys from the file named "keys" in the same folder as file. If that does not exist, it loads file itself.
func Read(file string) ([]Key, error) {
	keys, err := ReadFile(filepath.Join(filepath.Dir(file), File))
	if errors.Is(err, fs.ErrNotExist) {
		return ReadFile(file)
	}
	return keys, err
}

// ReadFile reads a file with one key or more.
func ReadFile(file string) ([]Key, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read signing keys: %w", err)
	}
	keys, err := Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return keys, nil
}

// Headers signs and verifies the internal headers of records. *channel.Dispatcher implements it.
type Headers interface{ SetKeys(keys ...[]byte) error }

// Use installs the keys that sign references to stored payloads and, if headers is not nil, record headers. The first key signs, and the
// others only verify. Keys with the role Names must do neither, and are skipped.
func Use(keys []Key, claims *claimcheck.Keys, headers Headers) error {
	var secrets []claimcheck.Secret
	var all [][]byte
	for _, k := range keys {
		if k.Role != Names {
			secrets = append(secrets, claimcheck.Secret{Bytes: k.Bytes, RecordsOnly: k.Role == Leaked})
			all = append(all, k.Bytes)
		}
	}
	if err := claims.Set(secrets...); err != nil || headers == nil {
		return err
	}
	return headers.SetKeys(all...)
}

// Poll is how often Follow reads the file. The kubelet takes a minute or two to update a mounted Secret.
const Poll = 5 * time.Second

// Follow polls the key file until ctx ends, and calls use() whenever the keys change. Pass Read or ReadFile as "read", and the keys
// currently in use as "was".
func Follow(ctx context.Context, read func(string) ([]Key, error), file string, was []Key, use func([]Key) error, log *slog.Logger) {
	tick := time.NewTicker(Poll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		keys, err := read(file)
		if err == nil && bytes.Equal(Format(keys), Format(was)) {
			continue
		}
		if err == nil {
			err = use(keys)
		}
		if err != nil {
			log.Error("signing keys cannot be used; going on with those from before", "error", err)
			continue
		}
		was = keys
		log.Info("signing keys have changed", "keys", len(keys))
	}
}
