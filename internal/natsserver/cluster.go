package natsserver

import (
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// This file reads a server's private cluster state. Wrap calls to its unexported functions in reach(), which recovers their panics.

// raftNode returns the server's node in the named Raft group, or nil.
func raftNode(s *server.Server, group string) server.RaftNode {
	v := reflect.ValueOf(s).Elem()
	mu := pointer[sync.RWMutex](v, "rnMu")
	mu.RLock()
	defer mu.RUnlock()
	return (*pointer[map[string]server.RaftNode](v, "raftNodes"))[group]
}

// clusterProgress returns the last and the applied index of the cluster's Raft log, and whether they can be trusted. They cannot without a
// leader. Nor can they during recovery or catch-up, when the server counts entries as applied too early.
func clusterProgress(s *server.Server) (last, applied uint64, ok bool) {
	node := raftNode(s, "_meta_")
	if node == nil {
		return 0, 0, false
	}
	last, _, applied = node.Progress()
	js := field(reflect.ValueOf(s).Elem(), "js").Addr().MethodByName("Load").Call(nil)[0].Elem()
	readLocked(js, func(js reflect.Value) { ok = !*pointer[bool](js, "metaRecovering") })
	ok = ok && !node.Leaderless() && !catchesUp(node)
	if applied > 0 && applies(node) {
		applied-- // Do not count the last entry yet: it may end a catch-up that the server is still processing.
	}
	return last, applied, ok
}

func catchesUp(node server.RaftNode) bool {
	v := reflect.ValueOf(node).Elem()
	mu := pointer[sync.RWMutex](v, "RWMutex")
	mu.RLock()
	defer mu.RUnlock()
	return !field(v, "catchup").IsNil()
}

// applies reports whether a Raft node still has committed entries to apply.
func applies(node server.RaftNode) bool {
	queue := reflect.ValueOf(node.ApplyQ()).Elem()
	mu := pointer[sync.Mutex](queue, "Mutex")
	mu.Lock()
	defer mu.Unlock()
	return field(queue, "elts").Len() > 0 || atomic.LoadInt64(pointer[int64](queue, "inprogress")) > 0
}

// consumersOf returns when each consumer of the named stream on s was created. It also reports whether the stream drops messages that
// match no consumer (interest retention). An unknown stream is assumed to drop them.
func consumersOf(s *server.Server, name string) (created map[string]int64, drops bool) {
	var stream reflect.Value
	readLocked(accountStreams(s), func(js reflect.Value) {
		stream = reflect.Indirect(field(js, "streams").MapIndex(reflect.ValueOf(name)))
	})
	consumers, drops := make(map[string]reflect.Value), true
	readLocked(stream, func(stream reflect.Value) {
		drops = pointer[server.StreamConfig](stream, "cfg").Retention == server.InterestPolicy
		for name, consumer := range field(stream, "consumers").Seq2() {
			consumers[name.String()] = consumer.Elem()
		}
	})
	created = make(map[string]int64, len(consumers))
	for name, consumer := range consumers {
		readLocked(consumer, func(c reflect.Value) { created[name] = pointer[time.Time](c, "created").UnixNano() })
	}
	return created, drops
}
