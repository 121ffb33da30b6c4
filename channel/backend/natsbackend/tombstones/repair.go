package tombstones

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Mend removes false tombstones from the streams in dir. The server must not be running. Streams that were shut down cleanly are
// skipped, because the server will not rescan their blocks. Failures are only logged, so that they do not prevent a start.
func Mend(dir string, log *slog.Logger) {
	accounts, _ := os.ReadDir(filepath.Join(dir, "jetstream")) // ignore the error: a new server has no such directory
	for _, a := range accounts {
		all := filepath.Join(dir, "jetstream", a.Name(), "streams")
		streams, _ := os.ReadDir(all) // ignore the error: not every entry is an account directory
		for _, s := range streams {
			if err := repairStream(filepath.Join(all, s.Name()), s.Name(), log); err != nil {
				log.Warn("could not look for records that the server had marked as deleted by mistake", "stream", s.Name(), "error", err)
			}
		}
	}
}

func repairStream(dir, name string, log *slog.Logger) error {
	blocks, err := blocksIn(filepath.Join(dir, "msgs"), name)
	if err != nil || len(blocks) == 0 || stoppedCleanly(blocks[len(blocks)-1]) {
		return err
	}
	suspects, err := suspectsIn(blocks)
	if err != nil || len(suspects) == 0 {
		return err
	}
	if err := acquit(blocks, suspects); err != nil {
		return err
	}
	for i := range blocks {
		content, err := blocks[i].content(nil)
		if err != nil {
			return err
		}
		var offsets []int
		walk(content, func(e entry) {
			if e.tomb && suspects[e.sequence] == stored {
				offsets = append(offsets, e.at)
			}
		})
		if len(offsets) == 0 {
			continue
		}
		if err := blocks[i].disarm(content, offsets); err != nil {
			return fmt.Errorf("%s: %w", blocks[i].path, err)
		}
		log.Warn("kept a record that its server had marked as deleted by mistake", "stream", name, "file", blocks[i].path)
	}
	return nil
}

// blocksIn returns the block files in dir, sorted by index.
func blocksIn(dir, stream string) ([]block, error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var blocks []block
	for _, f := range files {
		number, ok := strings.CutSuffix(f.Name(), ".blk")
		if n, err := strconv.Atoi(number); ok && err == nil {
			blocks = append(blocks, block{path: filepath.Join(dir, f.Name()), stream: stream, index: n})
		}
	}
	slices.SortFunc(blocks, func(a, b block) int { return a.index - b.index })
	return blocks, err
}

// stoppedCleanly reports whether the server wrote index.db after the stream's last entry. If so, index.db ends with that entry's
// hash, followed by its own checksum.
func stoppedCleanly(last block) bool {
	state, err := os.ReadFile(filepath.Join(filepath.Dir(last.path), "index.db"))
	if err != nil || len(state) < 2*entryHash {
		return false
	}
	f, err := os.Open(last.path)
	if err != nil {
		return false
	}
	defer f.Close()
	var hash [entryHash]byte
	i, err := f.Stat()
	if err != nil || i.Size() < entryHash {
		return false
	}
	if _, err := f.ReadAt(hash[:], i.Size()-entryHash); err != nil {
		return false
	}
	return bytes.Equal(hash[:], state[len(state)-2*entryHash:len(state)-entryHash])
}

// verdict is the true state of a message that has a suspicious tombstone.
type verdict int

const (
	absent  verdict = iota + 1 // the message is in no block; the tombstone only preserves its sequence
	stored                     // the message exists and was not deleted, so the tombstone is false
	deleted                    // the message was really deleted
)

// suspectsIn returns the messages that the server may have marked as deleted by mistake. A mistaken tombstone can be recognized by its
// missing timestamp.
func suspectsIn(blocks []block) (map[uint64]verdict, error) {
	suspects := make(map[uint64]verdict)
	err := each(blocks, func(e entry) {
		if e.tomb && e.time == 0 && e.sequence != 0 {
			suspects[e.sequence] = absent
		}
	})
	return suspects, err
}

// acquit checks the messages that the server may have marked as deleted by mistake. It scans the blocks, and sets each message's state in
// the map: "deleted" if it was also deleted properly, or else "stored" if the message is found. Otherwise the state stays "absent".
func acquit(blocks []block, suspects map[uint64]verdict) error {
	return each(blocks, func(e entry) {
		v := suspects[e.sequence]
		switch {
		case v == 0 || e.tomb && e.time == 0:
		case e.tomb || e.erased:
			suspects[e.sequence] = deleted
		case v == absent:
			suspects[e.sequence] = stored
		}
	})
}

func each(blocks []block, f func(entry)) error {
	var content []byte
	for i := range blocks {
		var err error
		if content, err = blocks[i].content(content); err != nil {
			return err
		}
		walk(content, f)
	}
	return nil
}
