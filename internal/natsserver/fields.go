package natsserver

import (
	"fmt"
	"reflect"
	"strings"
	"sync"

	"github.com/nats-io/nats-server/v2/server"
)

// knownVersion begins the versions of the server whose source was read for this package. Before you change it, check
// what the other files say of the server. Shared syncs ask for more: see powerCutVersions.
const knownVersion = "2.15."

// reach calls use, which may read private fields. An error says that the server is of another version.
func reach(use func()) (err error) {
	if !strings.HasPrefix(server.VERSION, knownVersion) {
		return fmt.Errorf("the server has version %s, and only %sx is known", server.VERSION, knownVersion)
	}
	defer func() {
		if p := recover(); p != nil { // of package reflect, or of a type assertion
			err = fmt.Errorf("the server %s has other fields than expected: %v", server.VERSION, p)
		}
	}()
	use()
	return nil
}

// fileStream is a stream of the server that keeps its messages in files.
type fileStream struct {
	files  reflect.Value // its fileStore
	outbox reflect.Value // the jsOutQ of its answers and deliveries; not valid while the stream is being made
}

// accountStreams returns the jsAccount that has the server's streams. It is not valid while JetStream is off.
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

// with calls use with a struct while it holds the struct's mutex. It does nothing for the struct of a nil pointer.
func with(v reflect.Value, use func(reflect.Value), locker func(*sync.RWMutex) sync.Locker) {
	if !v.IsValid() {
		return
	}
	lock := locker(pointer[sync.RWMutex](v, "mu"))
	lock.Lock()
	defer lock.Unlock()
	use(v)
}
