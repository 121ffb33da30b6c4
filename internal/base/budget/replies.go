package budget

// Replies charges a Budget for the replies that one event gets as it passes through a sequence of steps. Two replies are in
// memory at a time: the current step's input and its output. It is not safe for concurrent use.
type Replies struct {
	Budget *Budget

	coming, entered, last int64
}

// replyShare limits a single reply to 1/replyShare of the budget.
const replyShare = 8

// Take tries to reserve n more bytes for the reply being read. If it returns false, the reply must be stored elsewhere.
func (r *Replies) Take(n int64) bool {
	if r.coming+n > r.Budget.Total()/replyShare || !r.Budget.TrySpare(n) {
		return false
	}
	r.coming += n
	return true
}

// Most returns the size of the largest reply that Take allows.
func (r *Replies) Most() int64 { return r.Budget.Total() / replyShare }

// Lend reserves up to n bytes for a streaming buffer, but never more than Most. It returns the size reserved, or 0 if memory is short. Any
// goroutine may call giveBack to release the memory.
func (r *Replies) Lend(n int64) (size int64, giveBack func()) {
	b, size := r.Budget, min(n, r.Most())
	if !b.TrySpare(size) {
		return 0, nil
	}
	return size, func() { b.Release(size) }
}

// Adopt moves the memory reservation for an incoming reply from another Replies to r.
func (r *Replies) Adopt(other *Replies) {
	r.coming += other.coming
	other.coming = 0
}

// Came records that a reply has been read in full, and adjusts its reservation to the actual size of n bytes. Only this reply and the
// previous one stay in memory, so Came also releases the bytes of the reply before those two.
func (r *Replies) Came(n int64) {
	if more := n - r.coming - r.entered; more > 0 {
		r.Budget.Force(more)
	} else if more < 0 {
		r.Budget.Release(-more)
	}
	r.coming, r.entered, r.last = 0, r.last, n
}

// Failed releases the bytes reserved for a reply that did not arrive.
func (r *Replies) Failed() {
	if r.coming > 0 {
		r.Budget.Release(r.coming)
		r.coming = 0
	}
}

// Held returns how many bytes r still has reserved in the budget. The caller must release them after the last step.
func (r *Replies) Held() int64 { return r.coming + r.entered + r.last }
