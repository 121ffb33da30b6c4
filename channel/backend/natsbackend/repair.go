package natsbackend

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/minio/highwayhash"
	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend/tombstones"
)

// The server's directory has this layout:
//
//	jetstream/ACCOUNT/streams/STREAM/meta.inf   the stream's configuration
//	                                 meta.sum   the checksum of meta.inf
//	                                 msgs/      the stream's records
//	                                 obs/CONSUMER/meta.inf, meta.sum
//	                                              o.dat   the consumer's delivery and ack state
//
// The server replaces meta.inf and then meta.sum, in two atomic steps. If it dies in between, the next start skips that stream or
// consumer and only logs a warning (nats-server 2.15, Account.EnableJetStream). A recreated stream then has no consumers, so the
// old records are dropped. Clustered servers are not affected, because the cluster's own log lists the streams.

// repairFiles fixes what a crash may have left in dir. Call it before the server starts. It rewrites outdated checksums, and removes
// half-created or half-deleted consumers, which no client relies on. It fails if a configuration is unreadable, because the server would
// otherwise start without that stream's records.
func repairFiles(dir string, log *slog.Logger) error {
	streams, err := streamFolders(dir)
	if err != nil {
		return err
	}
	for _, s := range streams {
		if err := repairStream(s, log); err != nil {
			return err
		}
	}
	tombstones.Mend(dir, log)
	return nil
}

// streamFolders returns the folders of the streams in dir.
func streamFolders(dir string) ([]string, error) {
	streams, err := filepath.Glob(filepath.Join(escape(dir), server.JetStreamStoreDir, "*", "streams", "*"))
	if err != nil {
		return nil, fmt.Errorf("look for streams in %s: %w", dir, err)
	}
	return slices.DeleteFunc(streams, func(s string) bool {
		return strings.HasPrefix(filepath.Base(s), ".") // a deleted stream, which the server will clean up
	}), nil
}

// HasLogs reports whether an embedded server has stored logs in dir.
func HasLogs(dir string) (bool, error) {
	streams, err := streamFolders(dir)
	return slices.ContainsFunc(streams, func(s string) bool {
		return !strings.HasSuffix(s, names{}.catalogStream()) // the catalog exists even if there are no logs
	}), err
}

// escape quotes a path for use in a glob pattern.
func escape(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

func repairStream(dir string, log *slog.Logger) error {
	stream := filepath.Base(dir)
	// The checksum keys must match the server's: "STREAM" for a stream, and "STREAM/CONSUMER" for a consumer.
	if err := repairChecksum(dir, stream, log); err != nil {
		return err
	}
	consumers, err := os.ReadDir(filepath.Join(dir, "obs"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look for consumers of stream %s: %w", stream, err)
	}
	for _, c := range consumers {
		if err := repairConsumer(filepath.Join(dir, "obs", c.Name()), stream+"/"+c.Name(), log); err != nil {
			return err
		}
	}
	return nil
}

// repairConsumer writes a consumer's missing checksum file, or removes the consumer if a crash left it incomplete. A checksum file that
// exists needs no repair: the server writes a consumer's configuration only once, and never verifies its checksum.
func repairConsumer(dir, key string, log *slog.Logger) error {
	_, err := os.Stat(filepath.Join(dir, server.JetStreamMetaFileSum))
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// Keep the consumer only if it has its state file, o.dat, which shows that it was fully created.
	switch _, err = os.Stat(filepath.Join(dir, "o.dat")); {
	case err == nil:
		return repairChecksum(dir, key, log)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	log.Warn("removing a consumer that was half made, or half deleted, when its server died", "files", dir)
	return os.RemoveAll(dir)
}

// repairChecksum makes the checksum in dir match the configuration.
func repairChecksum(dir, key string, log *slog.Logger) error {
	path := filepath.Join(dir, server.JetStreamMetaFile)
	meta, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the server died while creating or deleting this directory
	}
	if err != nil {
		return err
	}
	want, err := checksum(meta, key)
	if err != nil {
		return err
	}
	sum := filepath.Join(dir, server.JetStreamMetaFileSum)
	if got, err := os.ReadFile(sum); err == nil && string(got) == want {
		return nil
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !json.Valid(meta) {
		return fmt.Errorf("%s is damaged: restore it from a backup, or move %s away to go on without the records in it", path, dir)
	}
	log.Warn("writing the checksum of a configuration whose server died before it had", "files", dir)
	// This write need not be atomic: if it is cut off, the next start repairs the checksum again.
	return os.WriteFile(sum, []byte(want), 0o600)
}

// checksum returns a configuration's checksum, as the server writes it.
func checksum(meta []byte, key string) (string, error) {
	k := sha256.Sum256([]byte(key))
	h, err := highwayhash.NewDigest64(k[:])
	if err != nil {
		return "", err
	}
	h.Write(meta)
	return hex.EncodeToString(h.Sum(nil)), nil
}
