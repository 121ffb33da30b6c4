package filestore

import (
	"errors"

	"golang.org/x/sys/windows"
)

// isFull reports whether err means a full disk or an exceeded user quota.
func isFull(err error) bool {
	return errors.Is(err, windows.ERROR_DISK_FULL) || errors.Is(err, windows.ERROR_HANDLE_DISK_FULL) ||
		errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED)
}

// SyncFolder does nothing, because Windows cannot sync a folder. A power failure may therefore lose a recent rename.
func (system) SyncFolder(string) error { return nil }
