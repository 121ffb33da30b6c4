package workflows

import (
	"runtime"
	"testing"
)

func TestACacheKeepsItsSizeAndFindsWhatIsInUse(t *testing.T) {
	t.Parallel()
	type entry [64]byte
	c, inUse := cache[int, entry]{maxBytes: 10 << 20}, new(entry)
	c.put("quiet", -1, new(entry), 1<<20)
	c.put("ns", 0, inUse, 1<<20)
	for key := 1; key <= 30; key++ {
		c.put("ns", key, new(entry), 1<<20)
	}
	c.put("ns", 31, new(entry), 11<<20)
	runtime.GC()
	if c.get(-1) == nil {
		t.Error("one namespace has pushed out the entry of another")
	}
	found := 0
	for key := 1; key <= 30; key++ {
		if c.get(key) != nil {
			found++
		}
	}
	if c.get(0) != inUse || c.get(30) == nil || c.get(31) != nil || found >= 10 {
		t.Errorf("it has %d entries of 1 MiB; the one in use: %t, the last: %t, the one that is too large: %t",
			found, c.get(0) != nil, c.get(30) != nil, c.get(31) != nil)
	}
}
