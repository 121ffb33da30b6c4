package serve

import (
	"container/list"
	"crypto/sha256"
	"sync"
	"time"
)

// maxTokens bounds the tokens that are remembered: about 1 MiB.
const maxTokens = 4096

// tokens is an LRU cache of verified tokens, which are kept until they expire. Verifying a signature costs more than all other
// work on an event. Policies are still applied to every request.
type tokens struct {
	now func() time.Time // defaults to time.Now

	mu    sync.Mutex
	known map[tokenKey]*list.Element
	order list.List // *token values, most recently used first
}

// tokenKey is a hash of a token and the audience that it was verified for. The token itself is never stored.
type tokenKey [sha256.Size]byte

type token struct {
	key     tokenKey
	expires time.Time
}

func keyOf(audience, authorization string) tokenKey {
	return sha256.Sum256([]byte(audience + "\x00" + authorization))
}

func (t *tokens) time() time.Time {
	if t.now != nil {
		return t.now()
	}
	return time.Now()
}

// has reports whether a token was verified and has not expired.
func (t *tokens) has(key tokenKey) bool {
	now := t.time()
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.known[key]
	if e == nil {
		return false
	}
	if k, _ := e.Value.(*token); !now.Before(k.expires) {
		t.forget(e)
		return false
	}
	t.order.MoveToFront(e)
	return true
}

// add remembers a token that was verified.
func (t *tokens) add(key tokenKey, expires time.Time) {
	if !t.time().Before(expires) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.known[key] != nil {
		return
	}
	if t.known == nil {
		t.known = make(map[tokenKey]*list.Element)
	}
	for len(t.known) >= maxTokens {
		t.forget(t.order.Back())
	}
	t.known[key] = t.order.PushFront(&token{key, expires})
}

// forget removes a cache entry. The caller must hold t.mu.
func (t *tokens) forget(e *list.Element) {
	k, _ := t.order.Remove(e).(*token)
	delete(t.known, k.key)
}
