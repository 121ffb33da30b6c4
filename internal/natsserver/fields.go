package natsserver

import (
	"fmt"
	"reflect"
	"strings"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
)

// knownVersion is the prefix of the server versions whose source this package was written against. Before changing it, recheck
// the other files' assumptions about the server. Shared syncs require an exact version; see powerCutVersions.
const knownVersion = "2.15."

// reach safely runs a function that accesses the NATS server's private fields. It returns an error if the server's version is unknown, or
// if the function panics because a field has changed.
func reach(use func()) (err error) {
	if !strings.HasPrefix(server.VERSION, knownVersion) {
		return fmt.Errorf("the server has version %s, and only %sx is known", server.VERSION, knownVersion)
	}
	defer func() {
		if p := recover(); p != nil { // a failed reflect call or type assertion
			err = fmt.Errorf("the server %s has other fields than expected: %v", server.VERSION, p)
		}
	}()
	use()
	return nil
}

// fileStream is a stream of the server that keeps its messages in files.
type fileStream struct {
	files  reflect.Value // the stream's fileStore
	outbox reflect.Value // the jsOutQ for responses and deliveries; invalid while the stream is being created
}

// accountStreams returns the jsAccount that holds the server's streams, or an invalid Value if JetStream is disabled.
func accountStreams(s *server.Server) (js reflect.Value) {
	readLocked(reflect.ValueOf(s.GlobalAccount()).Elem(), func(a reflect.Value) { js = field(a, "js").Elem() })
	return js
}

func fileStreamsOf(s *server.Server) (streams []fileStream) {
	var all []reflect.Value
	readLocked(accountStreams(s), func(js reflect.Value) {
		for _, stream := range field(js, "streams").Seq2() {
			all = append(all, stream.Elem())
		}
	})
	for _, stream := range all {
		readLocked(stream, func(stream reflect.Value) {
			if store := *pointer[server.StreamStore](stream, "store"); store != nil && store.Type() == server.FileStorage {
				streams = append(streams, fileStream{reflect.ValueOf(store).Elem(), field(stream, "outq").Elem()})
			}
		})
	}
	return streams
}

// field returns a private field of a struct as if it were exported.
func field(of reflect.Value, name string) reflect.Value {
	f := of.FieldByName(name)
	return reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem()
}

// pointer returns the address of a private field. It panics if the field has another type.
func pointer[T any](of reflect.Value, name string) *T {
	return field(of, name).Addr().Interface().(*T)
}

func locked(v reflect.Value, use func(reflect.Value)) {
	with(v, use, func(mu *sync.RWMutex) sync.Locker { return mu })
}

func readLocked(v reflect.Value, use func(reflect.Value)) { with(v, use, (*sync.RWMutex).RLocker) }

// with calls use(v) while holding the mutex v.mu. It does nothing if v is invalid, as when it came from a nil pointer.
func with(v reflect.Value, use func(reflect.Value), locker func(*sync.RWMutex) sync.Locker) {
	if !v.IsValid() {
		return
	}
	lock := locker(pointer[sync.RWMutex](v, "mu"))
	lock.Lock()
	defer lock.Unlock()
	use(v)
}
