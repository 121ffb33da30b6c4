//go:build !linux

package brokertest

import "syscall"

// childAttr returns nil. On these systems the child detects its parent's death when stdin closes.
func childAttr() *syscall.SysProcAttr { return nil }
