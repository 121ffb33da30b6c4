package cli

import "golang.org/x/sys/windows"

// errInUse means that another process already listens on the address.
const errInUse = windows.WSAEADDRINUSE
