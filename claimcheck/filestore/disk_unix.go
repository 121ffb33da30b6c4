//go:build !windows

package filestore

import (
	"errors"
	"os"
	"syscall"
)

// isFull reports whether err means a full disk, an exceeded user quota, or a file that is too large.
func isFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EFBIG)
}

func (system) SyncFolder(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	err = f.Sync()
	if errors.Is(err, syscall.EINVAL) {
		err = nil // this file system does not support syncing a directory
	}
	return errors.Join(err, f.Close())
}
