//go:build !linux || !(amd64 || arm64) || race

package socket

import "net"

// TCP is a plain net.TCPConn in builds that cannot use raw system calls.
type TCP struct{ *net.TCPConn }

// Of returns c as a TCP.
func Of(c *net.TCPConn) *TCP { return &TCP{c} }
