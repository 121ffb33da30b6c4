package envoy

import "syscall"

// childAttr makes the kernel end an Envoy whose test died.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
