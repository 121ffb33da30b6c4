//go:build !linux

package envoy

import "syscall"

func childAttr() *syscall.SysProcAttr { return nil }
