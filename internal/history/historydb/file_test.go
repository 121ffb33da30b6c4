package historydb

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

func TestNoFileIsMadeUntilARunIsWritten(t *testing.T) {
	f := onSQLite(t)
	f.sweepAfter(0)
	f.same("answers", []any{f.ids(history.Query{}), f.total(history.Query{}), f.extent(history.Query{}).Bytes}, []any{nil, 0, 0})
	if _, err := os.Stat(f.db.file); err == nil {
		t.Error("there is a file")
	}
}

func TestADamagedFileIsSetAsideAndLeavesAGap(t *testing.T) {
	for name, from := range map[string]int{"its header": 0, "its tables": 3 * 4096} {
		t.Run(name, func(t *testing.T) {
			f := onSQLite(t)
			f.write(orders(0, 20, 0)...)
			f.must(f.db.Close())
			content, err := os.ReadFile(f.db.file)
			f.must(err)
			copy(content[from:], bytes.Repeat([]byte("x"), len(content)))
			f.must(os.WriteFile(f.db.file, content, 0o600))

			f = f.another()
			f.write(order(99))
			f.same("runs", f.ids(history.Query{}), []string{"99"})
			f.same("gaps", f.extent(history.Query{}).Gaps, []history.Gap{{From: timeOf(0), Until: noon, Reason: "the database was damaged"}})
			f.same("it is told", f.extent(history.Query{}).Damaged, true)
			if kept, err := os.ReadFile(f.db.file + ".damaged"); !bytes.Equal(kept, content) {
				t.Errorf("the damaged file is not kept: %v", err)
			}
		})
	}
}

func TestAFullDatabaseTakesNothingOfABatchAndAllOfItLater(t *testing.T) {
	f := onSQLite(t)
	f.write(order(0))
	f.must(f.db.writer.script(t.Context(), "PRAGMA max_page_count = 40")) // simulate a full disk, for this connection only
	batch := orders(1, 21, 8000)
	if err := f.db.Write(t.Context(), &history.Batch{Entries: batch}); err == nil || !strings.Contains(err.Error(), "full") {
		t.Fatalf("got %v, want a full database", err)
	}
	f.same("meanwhile", f.ids(history.Query{}), []string{"0"})
	f.write(batch...)
	f.same("later", f.total(history.Query{}), 21)
}

func TestTheFileStopsGrowingOnANearlyFullDisk(t *testing.T) {
	f := onSQLite(t)
	f.db.space = func(string) (int64, int64, error) { return 0, diskReserve - 1, nil }
	f.write(order(0))
	f.same("the cap", f.extent(history.Query{}).MaxBytes, minFile)
}

func TestASlowWriteHoldsUpNoReaderAndNoWriterBeyondItsDeadline(t *testing.T) {
	f := onSQLite(t)
	f.write(order(0))
	f.must(f.db.update(t.Context(), func(*tx) error {
		f.same("meanwhile", f.ids(history.Query{}), []string{"0"})
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := f.db.Write(ctx, new(history.Batch)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a second write: %v", err)
		}
		return nil
	}))
}

func TestAForgottenRunIsInNoFile(t *testing.T) {
	f := onSQLite(t)
	e := order(50)
	e.ID, e.Labels["customer"], e.Error = "mallory", "mallory", &history.Error{Detail: strings.Repeat("mallory", 2000)}
	f.write(append(orders(0, 20, 0), e)...)
	mentions := func() (n int) {
		dir := filepath.Dir(f.db.file)
		files, err := os.ReadDir(dir)
		f.must(err)
		for _, file := range files {
			content, err := os.ReadFile(filepath.Join(dir, file.Name()))
			f.must(err)
			n += bytes.Count(content, []byte("mallory"))
		}
		return n
	}
	f.same("mentioned before", mentions() > 0, true)
	f.must(f.db.Forget(t.Context(), e.Key))
	f.same("mentions afterwards", mentions(), 0)

	saysSo := func() bool {
		extent, err := f.db.Extent(t.Context(), history.Query{})
		f.must(err)
		return extent.ErasedInFiles
	}
	e.Run += "-again"
	f.write(e)
	f.must(f.db.view(t.Context(), func(r *reader) error {
		_, err := r.find(e.Key)
		f.must(err)
		f.must(f.db.Forget(t.Context(), e.Key))
		return f.db.Sweep(t.Context())
	}))
	f.same("beside a reader it stays, and the extent says so", mentions() > 0 && saysSo(), true)
	f.must(f.db.Sweep(t.Context()))
	f.same("after the reader it stays, or the extent says so", mentions() > 0 || saysSo(), false)
}
