package main

import "syscall"

// childAttr shields child processes from Ctrl-C, so that the demo can stop them in order. They are killed if the demo dies.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
