package postgrestest

import (
	"os"
	"os/exec"
	"syscall"
)

// confine makes cmd exit when this process does. Under root it also switches to the user nobody, as PostgreSQL refuses to run as root.
func confine(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() != 0 {
		return nil
	}
	const nobody = 65534
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	return os.Chown(cmd.Dir, nobody, nobody)
}
