//go:build !windows

package natsbackend

import "syscall"

// space returns the size of dir's disk, and the bytes that this process may still use there.
func space(dir string) (size, free int64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, err
	}
	block := int64(s.Bsize) // the type of Bsize differs by platform
	return int64(s.Blocks) * block, int64(s.Bavail) * block, nil
}
