package standalone

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// sharedKeys reads the key file that several processes share. The file holds one key in unpadded base64url, like the Secret on a
// cluster, or several keys after a rotation. A missing file is created; if processes race to create it, one wins.
func sharedKeys(file string) ([]signing.Key, error) {
	keys, err := signing.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		if err = createKey(file); err == nil {
			keys, err = signing.ReadFile(file)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("key that is shared: %w", err)
	}
	return keys, nil
}

func newKey() []byte {
	key := make([]byte, signing.MinBytes)
	rand.Read(key)
	return key
}

// createKey atomically creates the key file, unless it already exists.
func createKey(file string) error {
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(signing.Format([]signing.Key{{Bytes: newKey()}}))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err = os.Link(f.Name(), file); errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// ReplaceKey replaces the signing key in the given data folder, which must not be in use by any process. Stored records stay
// readable. If leaked is true, payload links that were signed with the old key are refused.
func ReplaceKey(data string, leaked bool) (err error) {
	p := &process{Config: Config{Data: data}}
	if err := p.resolveData(); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(p.Data, stateFile)); err != nil {
		return fmt.Errorf("%s has no key: give the folder that standalone has, with --data: %w", p.Data, err)
	}
	var undo closers
	defer func() { err = errors.Join(err, undo.close()) }()
	if err := p.openData(&undo); err != nil {
		return err
	}
	return p.state.replaceKey(newKey(), leaked, time.Now())
}

// NextKey adds a new key to a shared key file. Running processes accept the key within signing.Poll, but sign with it only after
// ReplaceSharedKey is called.
func NextKey(file string) error {
	keys, err := signing.ReadFile(file)
	if err != nil {
		return err
	}
	named := false
	for _, k := range keys {
		if k.Role == signing.Next {
			return nil // an interrupted rotation has already added the next key
		}
		named = named || k.Role == signing.Names
	}
	keys = append(keys, signing.Key{Bytes: newKey(), Role: signing.Next})
	if !named {
		keys = append(keys, signing.Key{Bytes: keys[0].Bytes, Role: signing.Names})
	}
	return replaceFile(file, signing.Format(keys))
}

// ReplaceSharedKey is ReplaceKey for a file that several processes share. They keep running meanwhile.
func ReplaceSharedKey(file string, leaked bool) error {
	keys, err := signing.ReadFile(file)
	if err != nil {
		return err
	}
	return replaceFile(file, signing.Format(signing.Replace(keys, leaked, time.Now())))
}
