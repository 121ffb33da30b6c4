package natsbackend

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// With SyncAlways, an embedded server syncs a file for each ack, so it processes acks more slowly than new records. Acks queue up
// in its memory and would be lost in a crash. We therefore also write acks to our own files. These files are not synced, because
// a lost ack only causes a redelivery.
//
//	ack --> acks-1, acks-2, acks-3 ...   a new file is started every ackFileTime
//	          \--> a file is deleted once the server has processed all its acks
//
// After a restart the process reads the files. If the server redelivers a record listed there, the process just acks it again.
const (
	ackFilePrefix = "acks-"
	ackFileTime   = 10 * time.Second
	ackWrite      = 50 * time.Millisecond // how often buffered acks are written
	consumerName  = 20                    // length of a consumer name in bytes
	ackSize       = consumerName + 8 + 8  // consumer name, stream sequence, and the record's timestamp
)

// ackFiles stores the acks of an embedded server. A nil *ackFiles stores nothing.
type ackFiles struct {
	dir  string
	log  *slog.Logger
	adds bool // whether new acks are written (ServerConfig.SyncAlways)

	mu    sync.Mutex
	buf   []byte
	files []*ackFile // new acks are appended to the last file
	next  int
	// left holds recent acks from closed subscriptions and from before a restart, by JetStream consumer. The server may still redeliver
	// those records, so the next subscription uses these acks to recognize them.
	left map[string]recentAcks
}

type ackFile struct {
	name  string
	began time.Time
	file  *os.File // nil unless open for writing
	// last maps each consumer to the highest sequence acked in this file. An entry is removed once the server has processed that ack. The
	// file must be kept until the map is empty.
	last map[string]uint64
}

// openAckFiles reads the ack files that the previous process left in dir.
func openAckFiles(dir string, adds bool, log *slog.Logger) (*ackFiles, error) {
	a := &ackFiles{dir: dir, log: log, adds: adds, left: make(map[string]recentAcks)}
	names, err := filepath.Glob(filepath.Join(escape(dir), ackFilePrefix+"*"))
	if err != nil {
		return nil, fmt.Errorf("look for acks: %w", err)
	}
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("read acks: %w", err)
		}
		f := &ackFile{name: name, last: make(map[string]uint64)}
		for ; len(content) >= ackSize; content = content[ackSize:] {
			consumer := string(content[:consumerName])
			m := metadata{sequence: binary.LittleEndian.Uint64(content[consumerName:])}
			m.stored = time.Unix(0, int64(binary.LittleEndian.Uint64(content[consumerName+8:])))
			acks := a.left[consumer]
			acks.add(&m)
			a.left[consumer] = acks
			f.last[consumer] = max(f.last[consumer], m.sequence)
		}
		a.files = append(a.files, f)
		var n int
		if _, err := fmt.Sscanf(filepath.Base(name), ackFilePrefix+"%d", &n); err == nil {
			a.next = max(a.next, n+1)
		}
	}
	return a, nil
}

// take removes and returns the acks that an earlier subscription or process saved for the consumer.
func (a *ackFiles) take(consumer string) recentAcks {
	if a == nil {
		return recentAcks{}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	acks := a.left[consumer]
	delete(a.left, consumer)
	return acks
}

// leave saves the recent acks of a subscription that is closing. If the server redelivers those records, the next subscription to the same
// JetStream consumer can tell that they were already acked.
func (a *ackFiles) leave(consumer string, acks recentAcks) {
	if a == nil || acks.len() == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.left[consumer] = acks
}

// add buffers an ack. The run goroutine writes it to a file later.
func (a *ackFiles) add(consumer string, m *metadata) {
	if a == nil || !a.adds {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	var f *ackFile
	if n := len(a.files); n > 0 && !a.files[n-1].began.IsZero() {
		f = a.files[n-1]
	} else {
		f = &ackFile{name: filepath.Join(a.dir, fmt.Sprint(ackFilePrefix, a.next)), began: time.Now(), last: make(map[string]uint64)}
		a.files = append(a.files, f)
		a.next++
	}
	f.last[consumer] = max(f.last[consumer], m.sequence)
	a.buf = append(a.buf, consumer...)
	a.buf = binary.LittleEndian.AppendUint64(a.buf, m.sequence)
	a.buf = binary.LittleEndian.AppendUint64(a.buf, uint64(m.stored.UnixNano()))
}

// run writes the buffered acks to files until ctx is done.
func (a *ackFiles) run(ctx context.Context) {
	var spare []byte
	for failed := false; ; {
		more := sleep.For(ctx, ackWrite)
		a.mu.Lock()
		if len(a.buf) == 0 {
			a.mu.Unlock()
			if !more {
				return
			}
			continue
		}
		b, f := a.buf, a.files[len(a.files)-1]
		a.buf = spare[:0]
		over := time.Since(f.began) > ackFileTime || !more
		if over {
			f.began = time.Time{} // the next ack begins another file
		}
		a.mu.Unlock()
		err := f.write(b, over)
		if err != nil && !failed {
			a.log.Warn("cannot note which events are settled: if the process is killed, steps may get more of them again", "error", err)
		}
		failed = err != nil
		spare = b
	}
}

// write appends b to the file. If the flag is true, it then closes the file.
func (f *ackFile) write(b []byte, over bool) (err error) {
	if f.file == nil {
		if f.file, err = os.OpenFile(f.name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
			return err
		}
	}
	_, err = f.file.Write(b)
	if over {
		err = errors.Join(err, f.file.Close())
		f.file = nil
	}
	return err
}

// settled is called when the server has processed a consumer's acks up to the given sequence. It deletes the local ack files that no
// consumer needs any more.
func (a *ackFiles) settled(consumer string, floor uint64) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	kept := a.files[:0]
	for _, f := range a.files {
		if last, ok := f.last[consumer]; ok && last <= floor {
			delete(f.last, consumer)
		}
		if len(f.last) > 0 || !f.began.IsZero() {
			kept = append(kept, f)
		} else if err := os.Remove(f.name); err != nil && !errors.Is(err, os.ErrNotExist) {
			a.log.Warn("cannot delete a file of settled events", "error", err)
		}
	}
	clear(a.files[len(kept):])
	a.files = kept
}
