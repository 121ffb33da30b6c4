package natsserver

import (
	"errors"
	"reflect"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// This file reads messages straight from the server's store, which is faster than any client API. Even JetStream's "direct get"
// spends most of its time on a long log copying headers, six times per message.

// Message is a stored message. If Headed is true, Bytes starts with the header block.
type Message struct {
	Sequence uint64
	Stored   time.Time
	Bytes    []byte
	Headed   bool
}

// Read passes each message on the subject to the callback, from the given sequence on, until the callback returns false. It may
// include messages that are not synced yet. On error, the caller should fall back to the client API.
func Read(s *server.Server, stream, subject string, from uint64, show func(Message) bool) error {
	var store server.StreamStore
	var m server.StoreMsg
	var header, all *[]byte
	var sequence *uint64
	var stored *int64
	err := reach(func() {
		v := reflect.ValueOf(&m).Elem()
		header, all, sequence, stored = pointer[[]byte](v, "hdr"), pointer[[]byte](v, "buf"), pointer[uint64](v, "seq"), pointer[int64](v, "ts")
		store = storeOf(s, stream)
	})
	if err == nil && store == nil {
		err = server.ErrStoreClosed
	}
	for ; err == nil; from = *sequence + 1 {
		m = server.StoreMsg{} // use a new buffer, because show may retain the previous one
		if _, _, err = store.LoadNextMsg(subject, false, from, &m); errors.Is(err, server.ErrStoreEOF) {
			return nil
		}
		if err == nil && !show(Message{Sequence: *sequence, Stored: time.Unix(0, *stored).UTC(), Bytes: *all, Headed: len(*header) > 0}) {
			return nil
		}
	}
	return err
}

// storeOf returns the store of a stream that keeps its messages in files, or nil.
func storeOf(s *server.Server, name string) (store server.StreamStore) {
	account := s.GlobalAccount()
	if account == nil {
		return nil
	}
	var js, stream reflect.Value
	readLocked(reflect.ValueOf(account).Elem(), func(a reflect.Value) { js = field(a, "js").Elem() })
	readLocked(js, func(js reflect.Value) {
		if found := field(js, "streams").MapIndex(reflect.ValueOf(name)); found.IsValid() {
			stream = found.Elem()
		}
	})
	readLocked(stream, func(stream reflect.Value) { store = *pointer[server.StreamStore](stream, "store") })
	if store == nil || store.Type() != server.FileStorage {
		return nil
	}
	return store
}
