//go:build !linux

package natsserver

import "os"

func fsync(f *os.File) error { return f.Sync() }
