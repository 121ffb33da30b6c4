package claimcheck

// Two limits keep one namespace from filling the store. The quota refuses only incoming events. The share refuses any payload, and is
// three quarters of the space that other namespaces leave. Notes (small named objects) may exceed the share, because runs need them to
// finish.

// shareLeft returns how many more bytes a namespace may store, and how many it uses. Ignore the result if u.alone is nil, which means that
// limits are off. The caller must hold u.mu.
func (u *usage) shareLeft(namespace string) (left, held int64) {
	held = u.uses[namespace]
	// The namespace's total is unknown, because it is measured only once the store is half full. Use the bytes added since the last check.
	if u.uses == nil {
		held = max(0, u.added[namespace])
	}
	held += u.writing.Of(namespace)
	free := u.capacity - u.written()
	return free - free/4 - held/4, held
}

// written returns the bytes that this process has added to the store, including puts in flight.
func (u *usage) written() int64 { return u.balance + u.writing.Total() }

// FreeFor is like Free, but returns the bytes left in a namespace's share of the store.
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

// charge counts a payload against the share of its namespace while it is written.
type charge struct {
	usage     *usage
	namespace string
	bytes     int64 // usage.mu guards bytes and ended
	ended     bool  // stops the counting, since a store may still read after its Put has returned
}

// add counts n more bytes of an upload against the namespace. The second argument is the number of bytes still to come. If they will
// not fit, add returns a QuotaError.
func (c *charge) add(n, following int64) error {
	u := c.usage
	u.mu.Lock()
	if !c.ended {
		c.bytes += n
		u.writing.Add(c.namespace, n)
	}
	left, held := u.shareLeft(c.namespace)
	alone := u.alone
	if alone != nil && u.capacity-u.written() < u.free-u.free/quotaStep {
		u.wakeWatcher()
	}
	u.mu.Unlock()
	if alone == nil || following <= left || alone() {
		return nil
	}
	c.end() // give this payload's quota back now, so that a concurrent payload can still fit
	return &QuotaError{Namespace: c.namespace, Used: held + following, Quota: max(0, held+left)}
}

func (c *charge) end() {
	c.usage.mu.Lock()
	defer c.usage.mu.Unlock()
	c.usage.writing.Add(c.namespace, -c.bytes)
	c.bytes, c.ended = 0, true
}
