//go:build !windows

package standalone

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Unlocking must work even while a forked child shares the lock's descriptor. A program that embeds Sidestep may fork at any time.
func TestADataFolderIsFreeAlthoughAChildHasACopyOfItsLock(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	if err := lock(f); err != nil {
		t.Fatal(err)
	}
	inherited, err := syscall.Dup(int(f.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(inherited)
	closeLocked(f)
	unlock, err := lockData(dir)
	if err != nil {
		t.Fatal(err)
	}
	unlock()
}
