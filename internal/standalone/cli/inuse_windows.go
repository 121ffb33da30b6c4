package cli

import "golang.org/x/sys/windows"

// errInUse says that somebody else listens on an address.
const errInUse = windows.WSAEADDRINUSE
