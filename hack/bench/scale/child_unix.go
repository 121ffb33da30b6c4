//go:build unix && !linux

package main

import "syscall"

// childAttr shields child processes from Ctrl-C, so that we can stop them in order.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
