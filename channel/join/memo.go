package join

import (
	"context"
	"encoding/binary"
	"time"
)

// The journal lists a consumed part only for the duration Linger, but duplicates must be recognised for the duration rememberFor,
// even after a restart. So consumed parts are also saved in a memo. The memo has a version byte and one entry per part, oldest
// first:
//
//	key (12 bytes) | id (8) | when it was consumed, unix ms (8)
const (
	memoVersion = 1
	memoEntry   = len(Key{}) + 8 + 8
	memoTimeout = 3 * time.Second
)

// Memo stores a journal's recently consumed parts outside its log. If it fails, the only effect is that a duplicate part may wait
// again after a restart.
type Memo interface {
	// Put replaces the memo's content.
	Put(ctx context.Context, text []byte) error
	Get(ctx context.Context) ([]byte, error)
}

// recall loads the consumed parts from the memo. Open calls it before reading the journal, so that older entries come first.
func (j *Journal) recall(ctx context.Context) {
	if j.Memo == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, memoTimeout)
	defer cancel()
	text, err := j.Memo.Get(ctx)
	if err != nil || len(text) == 0 || text[0] != memoVersion {
		return
	}
	for text = text[1:]; len(text) >= memoEntry; text = text[memoEntry:] {
		numbers := text[len(Key{}):]
		r := ref{Key(text), ID(binary.BigEndian.Uint64(numbers))}
		// Remember the part as consumed. The value true makes Trim write a new "consumed" record if the journal holds a duplicate of the
		// part; see index.unmarked.
		j.x.ended[r] = true
		j.x.order = append(j.x.order, endedAt{r, int64(binary.BigEndian.Uint64(numbers[8:]))})
	}
	j.x.forget(time.Now())
}

// memorize saves the list of recently consumed parts to j.Memo, so that duplicates are still recognized after a restart. The journal
// itself forgets such a part after "linger", so the list is saved twice in that time. Only Trim calls memorize.
func (j *Journal) memorize(ctx context.Context, linger time.Duration) {
	if j.Memo == nil || time.Since(j.memo.written) < linger/2 {
		return
	}
	j.mu.Lock()
	ends, order := j.x.ends, j.x.order // safe to read after unlocking, as entries are never modified
	j.mu.Unlock()
	if ends == j.memo.ends {
		return
	}
	text := append(make([]byte, 0, 1+len(order)*memoEntry), memoVersion)
	for _, e := range order {
		text = binary.BigEndian.AppendUint64(append(text, e.key[:]...), uint64(e.id))
		text = binary.BigEndian.AppendUint64(text, uint64(e.at))
	}
	ctx, cancel := context.WithTimeout(ctx, memoTimeout)
	defer cancel()
	if j.Memo.Put(ctx, text) == nil {
		j.memo.written, j.memo.ends = time.Now(), ends
	}
}
