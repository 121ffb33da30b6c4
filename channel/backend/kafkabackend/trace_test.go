package kafkabackend

import (
	"bytes"
	"container/ring"
	"log/slog"
	"sync"
	"testing"
)

// trace keeps a Backend's last log lines, and prints them if the test fails. Most of them show messages between processes.
type trace struct {
	mu    sync.Mutex
	lines *ring.Ring
}

const tracedLines = 300

func traced(t testing.TB) *slog.Logger {
	t.Helper()
	tr := &trace{lines: ring.New(tracedLines)}
	t.Cleanup(func() {
		if t.Failed() {
			tr.show(t)
		}
	})
	return slog.New(slog.NewTextHandler(tr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (tr *trace) Write(line []byte) (int, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.lines.Value = bytes.Clone(line)
	tr.lines = tr.lines.Next()
	return len(line), nil
}

func (tr *trace) show(t testing.TB) {
	t.Helper()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	var all bytes.Buffer
	tr.lines.Do(func(line any) {
		if b, ok := line.([]byte); ok {
			all.Write(b)
		}
	})
	t.Logf("one of the connections:\n%s", all.Bytes())
}

// warnings records log messages of level Warn and above.
type warnings struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (w *warnings) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(line)
}

func (w *warnings) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}
