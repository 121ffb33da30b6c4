//go:build !windows

package filestore

import (
	"errors"
	"os"
	"syscall"
)

// isFull reports whether the disk takes no more, or no more of this user or in this file.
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
		err = nil // this file system has no such thing, and keeps names as safe as it can
	}
	return errors.Join(err, f.Close())
}
