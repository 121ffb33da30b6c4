package join

import (
	"context"
	"encoding/binary"
	"time"
)

// Marks stay in the journal for Linger, and parts that have gone on are recognised for rememberFor. A memo has them
// for the next leader in between. It is a version byte and, for each part, the oldest first:
//
//	key (12 bytes) | id (8) | when it went on, unix ms (8)
const (
	memoVersion = 1
	memoEntry   = len(Key{}) + 8 + 8
	memoTimeout = 3 * time.Second
)

// Memo is where a journal keeps the parts that have gone on lately, outside its log. A failure only lets a part that
// comes again after a restart wait anew.
type Memo interface {
	// Put replaces the text.
	Put(ctx context.Context, text []byte) error
	Get(ctx context.Context) ([]byte, error)
}

// recall reads the memo. Open calls it before it reads the journal, whose marks are newer.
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
		j.x.ended[r] = true // a record of the part without a mark behind it gets another mark
		j.x.order = append(j.x.order, endedAt{r, int64(binary.BigEndian.Uint64(numbers[8:]))})
	}
	j.x.forget(time.Now())
}

// memorize writes the memo if parts have gone on since the last one. Memos are half of linger apart, so a memo has a part before
// its mark is settled. Only Trim calls it.
func (j *Journal) memorize(ctx context.Context, linger time.Duration) {
	if j.Memo == nil || time.Since(j.memo.written) < linger/2 {
		return
	}
	j.mu.Lock()
	ends, order := j.x.ends, j.x.order // its entries do not change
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
