//go:build !windows

package cli

import "syscall"

// errInUse means that another process already listens on the address.
const errInUse = syscall.EADDRINUSE
