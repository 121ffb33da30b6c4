package natsbackend

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

// The server reports no progress while it reads its streams at startup. We estimate the progress from the operating system's
// count of bytes read by this process.

// readingPoll is how often we check how much of its files a starting server has read.
const readingPoll = 250 * time.Millisecond

// readings is how many times a restarting server reads each stream after it was killed: once for the records, once for their
// subjects, and twice for messages with a TTL. After a clean shutdown it reads almost nothing.
const readings = 4

// followReading periodically calls progress with an estimate of how much of dir the server has read, until stop is called.
func followReading(dir string, progress func(read, of int64)) (stop func()) {
	if progress == nil {
		return func() {}
	}
	of := logBytes(dir)
	before := bytesRead()
	done := make(chan struct{})
	var following sync.WaitGroup
	following.Go(func() {
		tick := time.NewTicker(readingPoll)
		defer tick.Stop()
		for {
			progress(min((bytesRead()-before)/readings, of), of)
			select {
			case <-done:
				return
			case <-tick.C:
			}
		}
	})
	return func() {
		close(done)
		following.Wait()
	}
}

// logBytes returns the size of the records in dir.
func logBytes(dir string) (sum int64) {
	streams, err := streamFolders(dir)
	if err != nil {
		return 0
	}
	for _, s := range streams {
		blocks, _ := os.ReadDir(filepath.Join(s, "msgs"))
		for _, b := range blocks {
			if info, err := b.Info(); err == nil {
				sum += info.Size()
			}
		}
	}
	return sum
}

// bytesRead returns how many bytes this process has read, or 0 if the operating system does not report it.
func bytesRead() int64 {
	counts, err := os.ReadFile("/proc/self/io")
	if err != nil {
		return 0
	}
	_, rest, _ := bytes.Cut(counts, []byte("rchar: "))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	n, _ := strconv.ParseInt(string(line), 10, 64)
	return n
}
