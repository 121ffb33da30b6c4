package filestore

import (
	"errors"

	"golang.org/x/sys/windows"
)

// isFull reports whether the disk takes no more, or no more of this user.
func isFull(err error) bool {
	return errors.Is(err, windows.ERROR_DISK_FULL) || errors.Is(err, windows.ERROR_HANDLE_DISK_FULL) ||
		errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED)
}

// SyncFolder has nothing to do, since Windows cannot sync a folder: a name that was just given may
// be lost with the power.
func (system) SyncFolder(string) error { return nil }
