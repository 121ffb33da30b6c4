package budget

// Replies counts the memory of the answers in one chain. Two replies are needed at a time: the
// current step's input, and its answer. Replies belongs to one goroutine.
type Replies struct {
	Budget *Budget

	coming, entered, last int64
}

// replyShare is the part of the budget that one reply may take with Take.
const replyShare = 8

// Take takes room for a reply that is being read and could be stored elsewhere, and reports whether
// there was room.
func (r *Replies) Take(n int64) bool {
	if r.coming+n > r.Budget.Total()/replyShare || !r.Budget.TrySpare(n) {
		return false
	}
	r.coming += n
	return true
}

// Most returns the largest reply that Take has room for.
func (r *Replies) Most() int64 { return r.Budget.Total() / replyShare }

// Lend takes room for a buffer that a reply passes through: n bytes, or Most if that is less. size is 0 if there is no
// room. Any goroutine may call giveBack.
func (r *Replies) Lend(n int64) (size int64, giveBack func()) {
	b, size := r.Budget, min(n, r.Most())
	if !b.TrySpare(size) {
		return 0, nil
	}
	return size, func() { b.Release(size) }
}

// Adopt takes over the room that another goroutine has taken for the reply that is being read.
func (r *Replies) Adopt(other *Replies) {
	r.coming += other.coming
	other.coming = 0
}

// Came counts a reply that is in memory, whether or not Take was asked before.
func (r *Replies) Came(n int64) {
	if more := n - r.coming - r.entered; more > 0 {
		r.Budget.Force(more)
	} else if more < 0 {
		r.Budget.Release(-more)
	}
	r.coming, r.entered, r.last = 0, r.last, n
}

// Failed gives back the bytes taken for a reply that did not come.
func (r *Replies) Failed() {
	if r.coming > 0 {
		r.Budget.Release(r.coming)
		r.coming = 0
	}
}

// Held returns the bytes to release at the end of the chain.
func (r *Replies) Held() int64 { return r.coming + r.entered + r.last }
