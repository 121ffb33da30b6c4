package natsserver

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// blocks syncs the files in which a stream keeps its messages. Its pointers lead into the server's fileStore.
type blocks struct {
	log   *slog.Logger
	store server.StreamStore

	// syncing keeps the server's own periodic sync away, which clears a block's needSync before it has synced.
	syncing *sync.Mutex
	synced  uint64 // the last sequence that is on the disk; guarded by syncing
	// gated: the stream's answers wait for our syncs. Until then it has to sync each write by itself.
	gated atomic.Bool

	mu                      *sync.RWMutex // guards the fields below
	list                    reflect.Value // of *msgBlock, the oldest first
	state                   *server.StreamState
	config                  *server.FileStreamInfo
	options                 *server.FileStoreConfig
	failure                 *error
	stored                  *server.StorageUpdateHandler
	syncAlways, syncOnFlush *atomic.Bool
	// oldest is the index of the first block that may have unsynced writes. shared: the stream has left syncs to us,
	// and may still need one. Both change under syncing and mu.
	oldest uint32
	shared bool
}

func blocksOf(files reflect.Value, log *slog.Logger) *blocks {
	return &blocks{
		log: log, store: files.Addr().Interface().(server.StreamStore),
		syncing: pointer[sync.Mutex](files, "syncMu"), mu: pointer[sync.RWMutex](files, "mu"),
		list: field(files, "blks"), state: pointer[server.StreamState](files, "state"),
		config: pointer[server.FileStreamInfo](files, "cfg"), options: pointer[server.FileStoreConfig](files, "fcfg"),
		failure: pointer[error](files, "werr"), stored: pointer[server.StorageUpdateHandler](files, "scb"),
		syncAlways: pointer[atomic.Bool](files, "syncAlways"), syncOnFlush: pointer[atomic.Bool](files, "syncOnFlush"),
	}
}

// block leads into a msgBlock of the server.
type block struct {
	index    uint32
	mu       *sync.RWMutex // guards the fields below
	name     *string       // "" once the file is removed
	open     **os.File     // nil unless the server writes to it
	needSync *bool
}

func blockOf(b reflect.Value) block {
	return block{
		*pointer[uint32](b, "index"), pointer[sync.RWMutex](b, "mu"),
		pointer[string](b, "mfn"), pointer[*os.File](b, "mfd"), pointer[bool](b, "needSync"),
	}
}

func (b *blocks) mayShare() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.mayShareLocked()
}

// mayShareLocked is false for a stream whose limits remove a message when another one comes, like the catalog: the
// removal could reach the disk first. Atomic batches change the mode by themselves.
func (b *blocks) mayShareLocked() bool {
	c := b.config
	return b.options.SyncAlways && !b.options.AsyncFlush && c.Replicas == 1 && !c.AllowAtomicPublish &&
		c.Discard == server.DiscardNew && (c.MaxMsgsPer <= 0 || c.DiscardNewPer)
}

// mostUnsynced is more blocks, of 8 MB each, than a stream fills during one sync.
const mostUnsynced = 32

// takeOver prepares the first sync. It panics if the server's blocks have other fields, which no later call then does.
func (b *blocks) takeOver() {
	blockOf(reflect.New(b.list.Type().Elem().Elem()).Elem())
	b.mu.Lock()
	defer b.mu.Unlock()
	// A killed process may have left unsynced messages in the last blocks.
	for i := max(0, b.list.Len()-mostUnsynced); i < b.list.Len(); i++ {
		block := blockOf(b.list.Index(i).Elem())
		block.mu.Lock()
		*block.needSync = true
		block.mu.Unlock()
	}
	b.shared = true
	if tell := *b.stored; b.config.AllowRollup && tell != nil {
		// The server calls this before a rollup removes the subject's former message, such as an object's entry.
		*b.stored = func(messages, bytes int64, sequence uint64, subject string) {
			if messages > 0 && b.store.SubjectsTotals(subject)[subject] > 1 {
				_, _ = b.sync(false) // after an error the stream removes nothing
			}
			tell(messages, bytes, sequence, subject)
		}
	}
}

// afterStoring has the stream call do for each message that it stores from now on.
func (b *blocks) afterStoring(do func(sequence uint64)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if tell := *b.stored; tell != nil {
		*b.stored = func(messages, bytes int64, sequence uint64, subject string) {
			if messages > 0 {
				do(sequence)
			}
			tell(messages, bytes, sequence, subject)
		}
	}
}

// wantTending reports whether the last block has unsynced writes, or the stream syncs each write though it need not.
func (b *blocks) wantTending() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.syncAlways.Load() && b.mayShareLocked() {
		return true
	}
	if !b.shared || b.list.Len() == 0 {
		return false
	}
	last := blockOf(b.list.Index(b.list.Len() - 1).Elem())
	last.mu.RLock()
	defer last.mu.RUnlock()
	return *last.needSync
}

// sync returns the last sequence when all messages are on the disk; with tidy, all removals as well. After an error the
// stream stores nothing any more: the system may have dropped the bytes that it could not write.
func (b *blocks) sync(tidy bool) (last uint64, err error) {
	b.syncing.Lock()
	defer b.syncing.Unlock()
	files, last, err := b.unsynced(tidy)
	for _, file := range files {
		if err = file.sync(); err != nil {
			b.log.Error("cannot sync a file of the store: its stream takes nothing until the server starts again", "error", err)
			b.mu.Lock()
			*b.failure = err
			b.mu.Unlock()
			break
		}
	}
	b.synced = last
	return last, err
}

// unsynced returns the files that the caller has to sync, the oldest first, and the last sequence in them.
func (b *blocks) unsynced(tidy bool) (files []blockFile, last uint64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.syncAlways.Load() && b.gated.Load() && b.mayShareLocked() { // each change of a stream's configuration turns it on again
		b.syncOnFlush.Store(true)
		b.syncAlways.Store(false)
		b.shared = true
	}
	last = b.state.LastSeq
	if *b.failure != nil || !b.shared || last == b.synced && !tidy {
		return nil, last, *b.failure
	}
	b.shared = b.mayShareLocked()
	oldest := b.oldest
	for i := b.list.Len() - 1; i >= 0; i-- {
		block := blockOf(b.list.Index(i).Elem())
		if block.index < oldest {
			break
		}
		b.oldest = max(b.oldest, block.index)
		block.mu.Lock()
		if *block.needSync && *block.name != "" {
			files = append(files, blockFile{*block.name, *block.open})
		}
		*block.needSync = false
		block.mu.Unlock()
	}
	slices.Reverse(files)
	return files, last, nil
}

// openPause is between attempts to open a file while the process has too many open.
const openPause = 10 * time.Millisecond

// blockFile is the file of a block. The server may close or remove it at any time.
type blockFile struct {
	name string
	open *os.File
}

// sync syncs the file, unless the server has removed it with its last message.
func (file blockFile) sync() error {
	if file.open != nil {
		if err := file.open.Sync(); !errors.Is(err, os.ErrClosed) {
			return err
		}
	}
	for {
		f, err := os.OpenFile(file.name, os.O_RDWR, 0)
		switch {
		case err == nil:
			return errors.Join(f.Sync(), f.Close())
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE):
			return err
		}
		time.Sleep(openPause)
	}
}
