package natsserver

import (
	"reflect"

	"github.com/nats-io/nats-server/v2/server"
)

// The server holds a block of 4 MiB that it has loaded by a weak pointer, so the garbage collector can take it. But a
// block that is read while it is written keeps a strong pointer until nobody has read it for ten seconds. Records that
// are read and stay, like the parts of a join, so take as much memory as ten seconds of writing.

const (
	// keptBlocks stay in memory beside each stream's last block, for readers that are a little behind.
	keptBlocks = 4
	// newBlocks is more than a stream writes between two calls of BoundCache.
	newBlocks = 64
)

// BoundCache leaves all full blocks of s but a few new ones to the garbage collector. It is to be called a few times
// a second. An error says that the server is of another version, and so will every later call.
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

// weaken leaves only the weak pointer to the cache of a block, unless the cache has bytes that are not in the file.
// It does no more than the server's msgBlock.finishedWithCache and elastic.Pointer.Weaken.
func weaken(block reflect.Value) {
	strong := field(field(block, "ecache"), "strong")
	if cache := strong.Elem(); int64(field(cache, "buf").Len()) <= field(cache, "wp").Int() {
		field(block, "cache").SetZero()
		strong.SetZero()
	}
}
