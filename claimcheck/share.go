package claimcheck

// The quota (quota.go) limits only incoming events, so a namespace could still fill the store with the answers of its steps. This file adds
// a limit on all payloads, called the namespace's share: three quarters of the space that other namespaces are not using.
//
// Notes (notes.go) may exceed the share, because events in progress cannot finish without them.

// shareLeft returns how many more bytes a namespace may store, and how many it uses now. The caller must hold u.mu. The result is
// meaningless while limits are off (u.alone == nil).
func (u *usage) shareLeft(namespace string) (left, held int64) {
	held = u.uses[namespace]
	// Watch fills u.uses only while it enforces a quota. Otherwise we know just the bytes that the namespace has added since the last
	// check.
	if u.uses == nil {
		held = max(0, u.added[namespace])
	}
	held += u.writing.Of(namespace)
	free := u.capacity - u.written()
	return free - free/4 - held/4, held
}

// written returns the bytes that this process has stored or is storing now, minus the bytes that it has deleted.
func (u *usage) written() int64 { return u.balance + u.writing.Total() }

// FreeFor is like Free, but returns only the bytes that this namespace may still use. Some space is reserved for other namespaces.
func (r *Checkroom) FreeFor(namespace string) int64 {
	u := &r.usage
	u.mu.Lock()
	left, _ := u.shareLeft(namespace)
	alone := u.alone
	u.mu.Unlock()
	if alone == nil || alone() {
		return r.Free()
	}
	return left
}

// charge counts the bytes of an upload in progress towards its namespace's storage limit.
type charge struct {
	usage     *usage
	namespace string
	patience  *patience // nil unless the upload may wait for room
	bytes     int64     // usage.mu guards bytes and ended
	ended     bool      // stops the counting, since a store may still read after its Put has returned
}

// add records that n more bytes were uploaded. The second argument is the number of bytes still to come. If those would take the namespace
// over its limit, add returns a QuotaError, or waits: see WithPatience.
func (c *charge) add(n, following int64) error {
	u := c.usage
	c.count(n)
	u.mu.Lock()
	left, held := u.shareLeft(c.namespace)
	alone := u.alone
	if alone != nil && u.capacity-u.written() < u.free-u.free/quotaStep {
		u.wakeWatcher()
	}
	u.mu.Unlock()
	if c.patience != nil {
		return c.keepWithinRoom(n, following)
	}
	if alone == nil || following <= left || alone() {
		return nil
	}
	c.end() // give this payload's quota back now, so that a concurrent payload can still fit
	return &QuotaError{Namespace: c.namespace, Used: held + following, Quota: max(0, held+left)}
}

func (c *charge) count(n int64) {
	c.usage.mu.Lock()
	defer c.usage.mu.Unlock()
	if !c.ended {
		c.bytes += n
		c.usage.writing.Add(c.namespace, n)
	}
}

func (c *charge) end() {
	c.usage.mu.Lock()
	defer c.usage.mu.Unlock()
	c.usage.writing.Add(c.namespace, -c.bytes)
	c.bytes, c.ended = 0, true
}
