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

// blocks syncs the files that hold a stream's messages. Its pointer fields refer to private fields of the server's fileStore.
type blocks struct {
	log   *slog.Logger
	store server.StreamStore

	// syncing keeps our fsync from overlapping the server's periodic fsync. The server marks a block as synced before the data is on disk,
	// so we could otherwise skip a block that is not safe yet.
	syncing *sync.Mutex
	synced  uint64 // the last sequence that is on the disk; guarded by syncing
	// gated is true once a gate holds back the stream's acks and deliveries until we have synced. Before that, the stream must fsync each
	// write itself.
	gated atomic.Bool

	mu                      *sync.RWMutex // guards the fields below
	list                    reflect.Value // a []*msgBlock, oldest first
	state                   *server.StreamState
	config                  *server.FileStreamInfo
	options                 *server.FileStoreConfig
	failure                 *error
	stored                  *server.StorageUpdateHandler
	syncAlways, syncOnFlush *atomic.Bool
	// oldest is the index of the first block that may have unsynced writes. shared is true while we, not the server, fsync the stream. To
	// change either field, lock both b.syncing and b.mu.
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

// block points to private fields of one of the server's msgBlocks.
type block struct {
	index    uint32
	mu       *sync.RWMutex // guards the fields below
	name     *string       // "" once the file is removed
	open     **os.File     // nil unless the server has the file open for writing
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

// mayShareLocked reports whether it is safe to batch this stream's fsyncs. Batching is unsafe if new messages evict old ones: the eviction
// could reach the disk first, and a power failure would then lose both messages. It is also unsafe if the stream allows atomic publishes,
// because those change the sync mode themselves.
func (b *blocks) mayShareLocked() bool {
	c := b.config
	return b.options.SyncAlways && !b.options.AsyncFlush && c.Replicas == 1 && !c.AllowAtomicPublish &&
		c.Discard == server.DiscardNew && (c.MaxMsgsPer <= 0 || c.DiscardNewPer)
}

// maxUnsynced is an upper bound on the number of 8 MB blocks that a stream fills during one sync.
const maxUnsynced = 32

// takeOver makes b responsible for the stream's fsyncs. It first checks the server's msgBlock type, to panic now rather than mid-sync.
func (b *blocks) takeOver() {
	blockOf(reflect.New(b.list.Type().Elem().Elem()).Elem())
	b.mu.Lock()
	defer b.mu.Unlock()
	// Mark the last blocks for syncing, because a killed process may have left unsynced messages in them.
	for i := max(0, b.list.Len()-maxUnsynced); i < b.list.Len(); i++ {
		block := blockOf(b.list.Index(i).Elem())
		block.mu.Lock()
		*block.needSync = true
		block.mu.Unlock()
	}
	b.shared = true
	if notify := *b.stored; b.config.AllowRollup && notify != nil {
		// With rollups, a new message deletes the previous one on its subject. Sync the new message before that happens, or a power
		// failure could lose both.
		*b.stored = func(messages, bytes int64, sequence uint64, subject string) {
			if messages > 0 && b.store.SubjectsTotals(subject)[subject] > 1 {
				_, _ = b.sync(false) // Ignoring the error is safe: after a failed sync, the stream removes nothing.
			}
			notify(messages, bytes, sequence, subject)
		}
	}
}

// afterStoring registers a callback for each message that the stream stores from now on.
func (b *blocks) afterStoring(do func(sequence uint64)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if notify := *b.stored; notify != nil {
		*b.stored = func(messages, bytes int64, sequence uint64, subject string) {
			if messages > 0 {
				do(sequence)
			}
			notify(messages, bytes, sequence, subject)
		}
	}
}

// wantTending reports whether the stream needs a call to b.sync although no client is waiting. It does if its last block has unsynced
// writes. It also does if the server has gone back to an fsync per write, because b.sync turns that off.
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

// sync flushes all messages to disk, and returns the last one's sequence. With tidy it flushes deletions too. After an error the stream
// refuses new messages, because a failed fsync may have lost data.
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

// unsynced returns the files that need an fsync, oldest first, and the sequence number of their last message. The caller must sync them.
func (b *blocks) unsynced(tidy bool) (files []blockFile, last uint64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	// Stop the server from doing its own fsync after each write. Every stream update turns that back on, so check each time.
	if b.syncAlways.Load() && b.gated.Load() && b.mayShareLocked() {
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

// openPause is the delay before retrying an open that failed with "too many open files".
const openPause = 10 * time.Millisecond

// blockFile is the file of a block. The server may close or remove it at any time.
type blockFile struct {
	name string
	open *os.File
}

// sync syncs the file. It is not an error if the server has already removed the file because its messages are gone.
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
