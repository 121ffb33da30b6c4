//go:build !unix

package socket

// limit returns 0: the limit on descriptors is not known here.
func limit() uint64 { return 0 }
