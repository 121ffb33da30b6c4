//go:build !linux

package freeport

import "net"

func release(l net.Listener) { l.Close() }
