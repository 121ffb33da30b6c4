package standalone

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// lockData creates the data folder and locks it. Two processes that write to the same store would corrupt it.
func lockData(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make data folder: %w", err)
	}
	unlock, err = lockFile(filepath.Join(dir, "lock"))
	if errors.Is(err, errLocked) {
		return nil, fmt.Errorf("data folder %s is in use by another process; stop it, or give another folder with --data", dir)
	}
	if err != nil {
		return nil, fmt.Errorf("lock data folder %s: %w", dir, err)
	}
	return unlock, nil
}

// lockFile creates a file and locks it. It returns errLocked if this or another process already holds the lock.
func lockFile(name string) (unlock func(), err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	// This lock cannot go stale, because the kernel releases it when the process dies.
	if err := lock(f); err != nil {
		f.Close()
		return nil, err
	}
	return func() { closeLocked(f) }, nil
}
