package postgrestest

import (
	"os"
	"os/exec"
	"syscall"
)

// confine makes cmd exit when this process does. Under root, cmd runs as the user "nobody", because PostgreSQL refuses to run as root.
func confine(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() != 0 {
		return nil
	}
	const nobody = 65534
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	return os.Chown(cmd.Dir, nobody, nobody)
}
