package values

import (
	"runtime"
	"testing"
)

func TestAWeakMapForgetsFreedDataAlthoughItsAddressIsReused(t *testing.T) {
	var m WeakMap[int]
	alive := make([]any, 40)
	aliveID, _ := IdentityOf(alive)
	m.Put(aliveID, -1)
	reused, addresses := 0, map[weakKey]bool{}
	for round := range 10 {
		for range 1000 {
			id, _ := IdentityOf(make([]any, 40))
			if got := m.Get(id); got != 0 {
				t.Fatalf("a new list has the value %d of an earlier one", got)
			}
			if addresses[id.weakKey()] {
				reused++
			}
			addresses[id.weakKey()] = true
			m.Put(id, round+1)
		}
		runtime.GC()
	}
	if reused == 0 {
		t.Error("no address was reused, so the map keeps its data alive")
	}
	prefixID, _ := IdentityOf(alive[:39])
	if list, prefix := m.Get(aliveID), m.Get(prefixID); list != -1 || prefix != 0 {
		t.Errorf("got %d for a list that is alive and %d for its prefix, want -1 and 0", list, prefix)
	}
}
