package kafkabackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// A broker handles one batch per partition at a time, so pending catalog changes are written together.
const (
	// maxBatchChanges and maxBatchBytes bound one batch. By default, brokers accept up to 1 MiB.
	maxBatchChanges = 500
	maxBatchBytes   = 512 << 10
)

// catalogWrite is a pending catalog change. It sets all keys to value, or removes them if value is nil.
type catalogWrite struct {
	keys  [][]byte
	value []byte
	// obsolete, if set, is called just before writing. If it returns true, the change is skipped.
	obsolete func() bool

	skipped bool  // obsolete returned true
	end     int64 // offset after the change's last record
	err     error
	done    chan struct{}
}

func (w *catalogWrite) size() (n int) {
	for _, k := range w.keys {
		n += len(k) + len(w.value) + sizeOverhead
	}
	return n
}

// write stores a value in the catalog, and returns when this process has applied it. A nil
// value removes the key.
func (k *catalog) write(ctx context.Context, key []byte, value any) error {
	var b []byte
	if value != nil {
		var err error
		if b, err = json.Marshal(value); err != nil {
			return err
		}
	}
	return k.append(ctx, &catalogWrite{keys: [][]byte{key}, value: b})
}

// claim writes a catalog record unless taken() returns true just before the write. It reports whether it wrote the record. Processes that
// start together all try to create the same logs, and this check lets the slower processes skip their writes.
func (k *catalog) claim(ctx context.Context, key []byte, value any, taken func() bool) (written bool, err error) {
	b, err := json.Marshal(value)
	if err != nil {
		return false, err
	}
	w := &catalogWrite{keys: [][]byte{key}, value: b, obsolete: taken}
	err = k.append(ctx, w)
	return err == nil && !w.skipped, err
}

// forget removes keys from the catalog.
func (k *catalog) forget(ctx context.Context, keys [][]byte) error {
	for len(keys) > 0 {
		n := min(len(keys), maxBatchChanges)
		if err := k.append(ctx, &catalogWrite{keys: keys[:n]}); err != nil {
			return err
		}
		keys = keys[n:]
	}
	return nil
}

func (k *catalog) append(ctx context.Context, w *catalogWrite) error {
	w.done = make(chan struct{})
	k.writes.Add(w)
	select {
	case <-w.done:
	case <-ctx.Done():
		return transport.ContextError(ctx)
	}
	if w.err != nil {
		return failure("write the catalog", w.err)
	}
	return k.reader.Await(ctx, w.end)
}

// put stores changes in order, in as few batches as possible.
func (k *catalog) put(all []*catalogWrite) {
	all = slices.DeleteFunc(all, func(w *catalogWrite) bool {
		if w.obsolete == nil || !w.obsolete() {
			return false
		}
		w.skipped = true
		close(w.done)
		return true
	})
	for len(all) > 0 {
		n := fitting(all)
		k.putBatch(all[:n])
		all = all[n:]
	}
}

// fitting returns how many of the leading changes fit in one batch. The result is at least 1.
func fitting(all []*catalogWrite) int {
	size := 0
	for i, w := range all {
		if size += w.size(); size > maxBatchBytes && i > 0 {
			return i
		}
	}
	return len(all)
}

func (k *catalog) putBatch(together []*catalogWrite) {
	batch, records := transport.BeginBatch(nil), 0
	for _, w := range together {
		for _, key := range w.keys {
			batch = transport.AppendRecord(batch, records, key, w.value)
			records++
		}
		w.end = int64(records)
	}
	transport.EndBatch(batch, 0, records, time.Now().UnixMilli())
	before := k.reader.Position()
	first, _, err := k.c.ProduceBatch(k.life, k.reader.Partition, batch)
	if errors.Is(err, backend.ErrNotFound) || err == nil && first < before {
		err = fmt.Errorf("the broker has lost the catalog: %w", backend.ErrUnavailable)
	}
	for _, w := range together {
		w.end, w.err = first+w.end, err
		close(w.done)
	}
}
