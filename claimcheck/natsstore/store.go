package natsstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// Config names the bucket, and describes how to create it if it is missing. Bucket is required.
type Config struct {
	Bucket string
	// Replicas is the number of copies of each message; 1 if zero.
	Replicas int
	// MaxBytes limits the bucket's size. If zero, only the account's limit applies.
	MaxBytes int64
	// AccountLimits makes Space query the account's storage limit. The NATS user needs access to $JS.API.INFO.
	AccountLimits bool
	// Dir optionally names a folder on the disk of an embedded server. Space uses it to measure free disk space.
	Dir string
	// Timeout limits each request to the server; 5 s if zero. It does not limit an entire upload or download.
	Timeout time.Duration
	// Existing makes Open fail if the bucket is missing, instead of creating it.
	Existing bool
}

// Sizes of an object's chunks.
const (
	// smallChunk is well below a server's default message limit of 1 MiB.
	smallChunk = 256 << 10
	// largeChunk is used if the server accepts messages twice this large, as Sidestep's bundled server does. That server syncs each message
	// to disk, which takes longer than writing 256 KiB, so fewer chunks are faster. The extra KiB lets one chunk hold a 1 MiB payload and
	// the hashes that are stored after it.
	largeChunk = 1<<20 + 1<<10
)

// chunkSize returns the size of the chunks of a new object.
func (s *store) chunkSize() int {
	if s.conn.MaxPayload() >= 2*largeChunk {
		return largeChunk
	}
	return smallChunk
}

type store struct {
	conn    *nats.Conn
	js      jetstream.JetStream
	stream  jetstream.Stream
	bucket  string
	timeout time.Duration
	limited bool // Config.AccountLimits
	config  Config
	seen    atomic.Int64 // time of the last response from the bucket, in Unix nanoseconds

	making  sync.Mutex // guards missing
	missing time.Time  // when the bucket was first found missing
}

var (
	_ claimcheck.Store     = (*store)(nil)
	_ claimcheck.Buffering = (*store)(nil)
	_ claimcheck.Spacious  = (*store)(nil)
)

// Space implements claimcheck.Spacious. If the bucket has a size limit, it measures against that. Otherwise it measures the disk (if
// Config.Dir is set), or else the account's limit (if Config.AccountLimits is set). With none of these, space is unlimited.
func (s *store) Space(ctx context.Context) (used, free int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	info, err := s.stream.Info(ctx)
	if err != nil {
		return 0, 0, fmt.Errorf("see how full bucket %q is: %w", s.bucket, fault(err))
	}
	if maxBytes := info.Config.MaxBytes; maxBytes > 0 {
		used = int64(info.State.Bytes)
		return used, maxBytes - used, nil
	}
	if s.config.Dir != "" {
		return disk.Space(s.config.Dir)
	}
	if !s.limited {
		return 0, math.MaxInt64, nil
	}
	account, err := s.js.AccountInfo(ctx)
	if err != nil {
		return 0, 0, fmt.Errorf("ask how full the account of bucket %q is: %w", s.bucket, fault(err))
	}
	if account.Limits.MaxStore <= 0 {
		return 0, math.MaxInt64, nil
	}
	copies := int64(max(1, info.Config.Replicas)) // the account's usage includes every replica
	used = int64(account.Store)
	return used / copies, (account.Limits.MaxStore - used) / copies, nil
}

// Open opens the bucket, creating it if needed. The caller owns conn, and closes it after closing the store.
func Open(ctx context.Context, conn *nats.Conn, c Config) (claimcheck.Store, error) {
	if c.Timeout <= 0 {
		c.Timeout = 5 * time.Second
	}
	s := &store{conn: conn, bucket: c.Bucket, timeout: c.Timeout, limited: c.AccountLimits, config: c}
	if err := s.open(ctx, c); err != nil {
		return nil, fmt.Errorf("NATS payload store %q: %w", c.Bucket, err)
	}
	return s, nil
}

func (s *store) open(ctx context.Context, c Config) (err error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	if s.js, err = jetstream.New(s.conn, jetstream.WithDefaultTimeout(s.timeout)); err != nil {
		return err
	}
	_, err = s.js.ObjectStore(ctx, c.Bucket)
	if errors.Is(err, jetstream.ErrBucketNotFound) && !c.Existing {
		err = s.makeBucket(ctx)
	}
	if err != nil {
		return fault(err)
	}
	if s.stream, err = s.js.Stream(ctx, s.streamName()); err != nil {
		return fault(err)
	}
	s.seen.Store(time.Now().UnixNano())
	return nil
}

func (s *store) Put(ctx context.Context, name string, r io.Reader) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("put %q: %w", name, err)
	}
	if err := s.reachable(); err != nil {
		return fmt.Errorf("put %q: %w", name, err)
	}
	put := s.upload
	if isMessage(name) {
		put = s.putMessage
	}
	if err := put(ctx, name, r); err != nil {
		return fmt.Errorf("put %q: %w", name, err)
	}
	return nil
}

func (s *store) Delete(ctx context.Context, name string) error {
	if nuid, ok := strings.CutPrefix(name, partialPrefix); ok {
		return s.purge(ctx, name, s.chunks(nuid))
	}
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	if isMessage(name) {
		return s.purge(ctx, name, s.messageSubject(name))
	}
	info, _, err := s.info(ctx, name)
	if errors.Is(err, claimcheck.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	// Purge the metadata before the chunks, so that a crash in between leaves only orphaned chunks, which a sweep removes. The
	// client library's Delete is not used, because it leaves a tombstone forever.
	if err := s.purge(ctx, name, s.entry(name)); err != nil {
		return err
	}
	return s.purge(ctx, name, s.chunks(info.NUID))
}

func (s *store) purge(ctx context.Context, name, subject string) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	err := s.reachable()
	if err == nil {
		err = fault(s.stream.Purge(ctx, jetstream.WithPurgeSubject(subject)))
	}
	if err != nil {
		return fmt.Errorf("delete %q: %w", name, err)
	}
	return nil
}

// info returns an object's metadata, and the stream sequence of the message that holds it.
func (s *store) info(ctx context.Context, name string) (*jetstream.ObjectInfo, uint64, error) {
	m, err := s.get(ctx, query{Last: s.entry(name)})
	if err != nil {
		return nil, 0, err
	}
	info := new(jetstream.ObjectInfo)
	if err := json.Unmarshal(m.Data, info); err != nil {
		return nil, 0, fault(jetstream.ErrBadObjectMeta)
	}
	if info.Deleted { // a tombstone left by the client library's Delete
		return nil, 0, claimcheck.ErrNotFound
	}
	return info, m.Sequence, nil
}

func (s *store) Close() error {
	s.js.CleanupPublisher()
	return nil
}

func (s *store) streamName() string { return "OBJ_" + s.bucket }

func (s *store) chunks(nuid string) string { return "$O." + s.bucket + ".C." + nuid }

// reachable returns an error while the client is disconnected, so that callers fail fast instead of timing out.
func (s *store) reachable() error {
	if !s.conn.IsConnected() {
		return fmt.Errorf("%w: %w", claimcheck.ErrUnavailable, nats.ErrDisconnected)
	}
	return nil
}

// JetStream error codes that mean the server is out of space.
const (
	codeAccountFull           = 10002
	codeInsufficientResources = 10023
	codeMemoryExceeded        = 10028
	codeStorageExceeded       = 10047
	codeStoreFailed           = 10077
)

// fault wraps a NATS client error in claimcheck.ErrFull or, by default, claimcheck.ErrUnavailable.
func fault(err error) error {
	var api *jetstream.APIError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &api) && isFull(api):
		return fmt.Errorf("%w: %w", claimcheck.ErrFull, err)
	default:
		return fmt.Errorf("%w: %w", claimcheck.ErrUnavailable, err)
	}
}

func isFull(e *jetstream.APIError) bool {
	switch e.ErrorCode {
	case codeAccountFull, codeInsufficientResources, codeMemoryExceeded, codeStorageExceeded, codeStoreFailed:
		return true
	}
	return false
}

var errStop = errors.New("enough")

func (s *store) List(ctx context.Context, prefix string) iter.Seq2[claimcheck.Object, error] {
	return func(yield func(claimcheck.Object, error) bool) {
		err := s.list(ctx, prefix, yield)
		if err == nil || errors.Is(err, errStop) {
			return
		}
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		yield(claimcheck.Object{}, fmt.Errorf("list %q: %w", prefix, err))
	}
}
