//go:build !linux || !(amd64 || arm64) || race

package socket

import "net"

// TCP behaves as its TCPConn does.
type TCP struct{ *net.TCPConn }

// Of returns c as a TCP.
func Of(c *net.TCPConn) *TCP { return &TCP{c} }
