//go:build !windows

package disk

import "syscall"

// Space returns the used and the free bytes of dir's disk.
func Space(dir string) (used, free int64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, err
	}
	block := int64(s.Bsize) // the type of Bsize varies by platform
	return int64(s.Blocks-s.Bfree) * block, int64(s.Bavail) * block, nil
}
