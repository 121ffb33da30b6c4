package natsserver

import (
	"reflect"

	"github.com/nats-io/nats-server/v2/server"
)

// This file limits the memory of the NATS server's message cache. Normally the garbage collector may free a cached 4 MiB block. But if a
// block is read while it is being written, the server pins it until it has been idle for ten seconds. So when records are read but not
// removed, as in a join, everything written in the last ten seconds would stay in memory.

const (
	// keptBlocks is how many full blocks stay cached for slightly lagging readers, in addition to each stream's current block.
	keptBlocks = 4
	// newBlocks is how many recent blocks BoundCache examines per stream. A stream writes fewer than this between two calls.
	newBlocks = 64
)

// BoundCache lets the garbage collector free the cached blocks of s, except for the newest few. Call it a few times per second.
// An error means that the server version is unsupported, so later calls will fail too.
func BoundCache(s *server.Server) error {
	return reach(func() {
		var streams [][]reflect.Value
		for _, stream := range fileStreamsOf(s) {
			streams = append(streams, fullBlocksOf(stream))
		}
		kept := 0
		for age := 1; age <= newBlocks; age++ {
			for _, blocks := range streams {
				if age > len(blocks) {
					continue
				}
				locked(blocks[len(blocks)-age], func(block reflect.Value) {
					if field(field(block, "ecache"), "strong").IsNil() {
						return
					}
					if kept++; kept > keptBlocks {
						weaken(block)
					}
				})
			}
		}
	})
}

// fullBlocksOf returns the newest blocks of a stream that are no longer written to, the oldest first.
func fullBlocksOf(stream fileStream) (blocks []reflect.Value) {
	readLocked(stream.files, func(files reflect.Value) {
		all := field(files, "blks")
		for i := max(0, all.Len()-1-newBlocks); i < all.Len()-1; i++ {
			blocks = append(blocks, all.Index(i).Elem())
		}
	})
	return blocks
}

// weaken drops the strong pointers to a block's cache, unless the cache has unwritten bytes. It mirrors the server's
// msgBlock.finishedWithCache and elastic.Pointer.Weaken.
func weaken(block reflect.Value) {
	strong := field(field(block, "ecache"), "strong")
	if cache := strong.Elem(); int64(field(cache, "buf").Len()) <= field(cache, "wp").Int() {
		field(block, "cache").SetZero()
		strong.SetZero()
	}
}
