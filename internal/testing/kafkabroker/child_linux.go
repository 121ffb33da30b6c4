package kafkabroker

import "syscall"

// childAttr makes the kernel kill the broker when its parent dies, unless the broker is detached.
func childAttr(detached bool) *syscall.SysProcAttr {
	if detached {
		return &syscall.SysProcAttr{Setsid: true}
	}
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
