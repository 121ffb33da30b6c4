package payloadstores

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// bucket is a fake store. habit selects how it misbehaves.
type bucket struct {
	claimcheck.Store
	habit func() string
}

func (b bucket) Put(ctx context.Context, name string, r io.Reader) error {
	if b.habit() == "away" {
		return claimcheck.ErrUnavailable
	}
	return b.Store.Put(ctx, name, r)
}

func (b bucket) Create(ctx context.Context, name string, data []byte) error {
	switch b.habit() {
	case "ignores":
		return b.Put(ctx, name, bytes.NewReader(data))
	case "refuses":
		return errors.ErrUnsupported
	case "fails", "away":
		return claimcheck.ErrUnavailable
	}
	return claimcheck.Create(ctx, b.Store, name, data)
}

// openBucket opens Stores on a fake bucket. The returned string is updated with each message passed to Stores.NamesFlawed.
func openBucket(t *testing.T, logger *slog.Logger, habit func() string) (*Stores, *string) {
	t.Helper()
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	flaw := new(string)
	s, err := Open(t.Context(), "s3://claims", Config{
		Ledger: new(book), Keys: keys, Logger: logger, NamesFlawed: func(text string) { *flaw = text },
		Buckets: func(context.Context, string) (claimcheck.Store, error) { return bucket{memstore.New(), habit}, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s, flaw
}

func TestAStoreThatCannotDecideOnNamesIsToldOfWhenItIsOpened(t *testing.T) {
	t.Parallel()
	for habit, want := range map[string]string{"honours": "", "away": "", "ignores": "ignores", "refuses": "refuses", "fails": "are held back"} {
		t.Run(habit, func(t *testing.T) {
			logs := new(testlog.Buffer)
			s, flaw := openBucket(t, logs.Logger(), func() string { return habit })
			if (*flaw == "") != (want == "") || !strings.Contains(*flaw, want) || strings.Contains(logs.String(), "If-None-Match") != (want != "") {
				t.Errorf("the flaw is %q, want %q in it; the log has:\n%s", *flaw, want, logs)
			}
			for o := range s.open[s.current].List(t.Context(), "") {
				t.Errorf("%s is left", o.Name)
			}
			if err := s.Use(t.Context(), "file://"+t.TempDir()); err != nil || *flaw != "" {
				t.Errorf("with a folder in its place: %q, %v", *flaw, err)
			}
		})
	}
}

func TestAStoreThatWasAwayIsTriedWhenItIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		back, logs := time.Now().Add(time.Minute), new(testlog.Buffer)
		s, flaw := openBucket(t, logs.Logger(), func() string {
			if time.Now().Before(back) {
				return "away"
			}
			return "ignores"
		})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		s.Run(ctx, func(context.Context, string) (time.Time, error) { return time.Time{}, nil })
		if !strings.Contains(*flaw, "ignores") || strings.Count(logs.String(), *flaw) != 1 {
			t.Errorf("the flaw is %q, and the log has:\n%s", *flaw, logs)
		}
	})
}
