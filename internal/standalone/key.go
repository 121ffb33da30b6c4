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

// sharedKeys returns the keys in the file that several processes share: one key, in base64url
// without padding as in the Secret of a cluster, or more since it was replaced. The file is made
// unless it exists: if several processes try, one succeeds.
func sharedKeys(file string) ([]signing.Key, error) {
	keys, err := signing.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		if err = makeKey(file); err == nil {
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

// makeKey writes the file in one step, unless it is there by then.
func makeKey(file string) error {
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

// ReplaceKey replaces the key that signs in the folder data, whose process must not run. Stored
// records stay readable; links to payloads that it has signed are refused if it has leaked.
func ReplaceKey(data string, leaked bool) (err error) {
	if data == "" {
		if data, err = DefaultData(); err != nil {
			return err
		}
	}
	if _, err := os.Stat(filepath.Join(data, stateFile)); err != nil {
		return fmt.Errorf("%s has no key: give the folder that standalone has, with --data: %w", data, err)
	}
	p := &process{Config: Config{Data: data}}
	var undo closers
	defer func() { err = errors.Join(err, undo.close()) }()
	if err := p.openData(&undo); err != nil {
		return err
	}
	return p.state.replaceKey(newKey(), leaked, time.Now())
}

// NextKey adds a key to a file that processes have in common. They accept it from then on, at the
// latest after signing.Poll, and sign with it once ReplaceSharedKey was called.
func NextKey(file string) error {
	keys, err := signing.ReadFile(file)
	if err != nil {
		return err
	}
	named := false
	for _, k := range keys {
		if k.Role == signing.Next {
			return nil // it was called off before it was replaced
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
