// Package testlog keeps the log of a test's processes, so that the test can read it while they run.
package testlog

import (
	"bytes"
	"log/slog"
	"sync"
)

// Buffer collects log output. The zero value is ready to use, and it is safe for concurrent use.
type Buffer struct {
	mu      sync.Mutex
	written bytes.Buffer
}

// Write implements io.Writer.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.written.Write(p)
}

// String returns the log so far.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.written.String()
}

// Logger returns a logger that writes lines of text to b.
func (b *Buffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }
