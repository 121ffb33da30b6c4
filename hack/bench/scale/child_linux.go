package main

import "syscall"

// childAttr shields child processes from Ctrl-C, so that we can stop them in order. They are killed if this process dies.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
