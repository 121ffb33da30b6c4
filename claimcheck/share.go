package claimcheck

// The quota stops only what comes from outside. The share stops every payload: a namespace may have three quarters of the room
// that the others leave, and then the store is full for that namespace alone. Notes are exempt, as runs need them to end.

// shareLeft returns how many bytes a namespace may add. It is called with u.mu held, and means nothing while u.alone is nil.
func (u *usage) shareLeft(namespace string) (left, held int64) {
	held = u.uses[namespace]
	if u.uses == nil { // Half of the store was free at the last look, so it is enough to count from there.
		held = max(0, u.added[namespace])
	}
	held += u.writing.Of(namespace)
	free := u.capacity - u.written()
	return free - free/4 - held/4, held
}

// written returns the bytes that this process has added to the store, including those of puts under way.
func (u *usage) written() int64 { return u.balance + u.writing.Total() }

// FreeFor is Free within the share of a namespace.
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
	bytes     int64 // guarded by usage.mu, as is ended
	ended     bool  // a store may still read after its Put has returned
}

// add counts n bytes. It returns a QuotaError unless they fit, together with those that are known to follow.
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
		u.again()
	}
	u.mu.Unlock()
	if alone == nil || following <= left || alone() {
		return nil
	}
	c.end() // at once, so that one of two payloads gets through if only one fits
	return &QuotaError{Namespace: c.namespace, Used: held + following, Quota: max(0, held+left)}
}

func (c *charge) end() {
	c.usage.mu.Lock()
	defer c.usage.mu.Unlock()
	c.usage.writing.Add(c.namespace, -c.bytes)
	c.bytes, c.ended = 0, true
}
