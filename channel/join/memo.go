package join

import (
	"context"
	"encoding/binary"
	"time"
)

// Duplicates of a consumed part must be recognised for a long time (rememberFor), even after a restart. But the journal's "consumed"
// markers are trimmed sooner, after Linger. So the list of consumed parts is also saved outside the journal, in a Memo. The format is a
// version byte, then one entry per part, oldest first:
//
//	key (12 bytes) | id (8) | when it was consumed, unix ms (8)
const (
	memoVersion = 1
	memoEntry   = len(Key{}) + 8 + 8
	memoTimeout = 3 * time.Second
)

// Memo persists the list of parts that were recently joined, so that their duplicates are still recognized after a restart. A failure loses
// no event: at worst, a duplicate is taken for a new part.
type Memo interface {
	// Put replaces the memo's content.
	Put(ctx context.Context, text []byte) error
	Get(ctx context.Context) ([]byte, error)
}

// recall loads the saved list of already joined parts from j.Memo. The list must stay ordered by age, so Open calls recall before it reads
// the newer entries from the journal.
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
		// True means that the journal has already recorded this part as consumed. Any copy that we read from now on is a duplicate, for
		// which Trim must write a new "consumed" marker; see index.unmarked.
		j.x.ended[r] = true
		j.x.order = append(j.x.order, endedAt{r, int64(binary.BigEndian.Uint64(numbers[8:]))})
	}
	j.x.forget(time.Now())
}

// memorize saves the list of recently consumed parts to j.Memo, so that duplicates are still recognized after a restart. The journal itself
// keeps that information only for the linger period, so memorize saves twice per period. Only Trim may call it.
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
