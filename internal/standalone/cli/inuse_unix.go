//go:build !windows

package cli

import "syscall"

// errInUse says that somebody else listens on an address.
const errInUse = syscall.EADDRINUSE
