package payloadstores

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"go.uber.org/goleak"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// book is an in-memory Ledger that survives simulated restarts.
type book struct {
	mu   sync.Mutex
	urls []string
}

func (b *book) Stores() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.urls)
}

func (b *book) SetStores(urls []string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.urls = urls
	return nil
}

// folderStores is a test fixture for Stores that uses folders and an in-memory Ledger.
type folderStores struct {
	*Stores
	t    *testing.T
	logs *bytes.Buffer
	dir  string
}

func openFolderStores(t *testing.T, b *book, folders, current string) *folderStores {
	t.Helper()
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	v := &folderStores{t: t, logs: new(bytes.Buffer), dir: folders}
	v.Stores, err = Open(t.Context(), v.url(current), Config{
		Ledger: b, Keys: keys, Logger: slog.New(slog.NewTextHandler(v.logs, nil)),
		Dial: func() (*nats.Conn, error) { return nil, errors.New("there is none") },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = v.Close() })
	return v
}

func (v *folderStores) url(folder string) string { return "file://" + filepath.Join(v.dir, folder) }

func (v *folderStores) put(rest io.Reader) claimcheck.Claim {
	v.t.Helper()
	c, err := v.room.Store(v.t.Context(), claimcheck.Payload{Owner: "ns/a", Length: -1, Rest: rest})
	if err != nil {
		v.t.Fatal(err)
	}
	return c
}

func (v *folderStores) read(c claimcheck.Claim) (string, error) {
	r, err := v.room.Open(v.t.Context(), c)
	if err != nil {
		return "", err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	return string(b), err
}

func (v *folderStores) wantPayload(c claimcheck.Claim, want string) {
	v.t.Helper()
	if got, err := v.read(c); got != want || err != nil {
		v.t.Errorf("read %q, %v; want %q", got, err, want)
	}
}

func (v *folderStores) wantStores(folders ...string) {
	v.t.Helper()
	var want []string
	for _, f := range folders {
		want = append(want, v.url(f))
	}
	if got := v.Ledger.Stores(); !slices.Equal(got, want) {
		v.t.Errorf("payloads may be in %v, want %v", got, want)
	}
	if len(v.open) != len(want) {
		v.t.Errorf("%d stores are open, want %d", len(v.open), len(want))
	}
}

func (v *folderStores) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func TestFormerStoreIsReadUntilNothingIsInItAndThenForgotten(t *testing.T) {
	t.Parallel()
	b, folders := new(book), t.TempDir()
	v := openFolderStores(t, b, folders, "a")
	old := v.put(strings.NewReader("old"))
	v.must(v.Use(t.Context(), v.url("b")))
	v.wantStores("b", "a")
	newer := v.put(strings.NewReader("new"))
	if newer.Store == old.Store {
		t.Error("a payload went to the former store")
	}
	v.must(v.forget(t.Context()))
	v.wantStores("b", "a")
	v.wantPayload(old, "old")

	// A restarted process also reads both stores, although its configuration names only the new one.
	next := openFolderStores(t, b, folders, "b")
	next.wantStores("b", "a")
	next.wantPayload(old, "old")
	next.wantPayload(newer, "new")
	if done, err := next.room.Discard(t.Context(), old); !done || err != nil {
		t.Fatalf("deleted: %v, %v", done, err)
	}
	next.must(next.forget(t.Context()))
	next.wantStores("b")
	next.wantPayload(newer, "new")
	openFolderStores(t, b, folders, "b").wantStores("b")
}

func TestStoreThatIsReturnedToIsNotForgotten(t *testing.T) {
	t.Parallel()
	v := openFolderStores(t, new(book), t.TempDir(), "a")
	for _, folder := range []string{"b", "a", "b", "a"} {
		v.must(v.Use(t.Context(), v.url(folder)))
	}
	v.must(v.forget(t.Context()))
	v.wantStores("a")
	v.wantPayload(v.put(strings.NewReader("text")), "text")
}

// A former store that looks empty must stay open while a slow upload to it is still in flight.
func TestUploadThatIsOnItsWayKeepsTheFormerStore(t *testing.T) {
	t.Parallel()
	b, folders := new(book), t.TempDir()
	v := openFolderStores(t, b, folders, "a")
	r, w := io.Pipe()
	came := make(chan struct{})
	go func() {
		_, _ = io.WriteString(w, "first half, ")
		close(came)
		v.must(v.Use(context.Background(), v.url("b")))
		v.must(v.forget(context.Background()))
		_, _ = io.WriteString(w, "second half")
		w.Close()
	}()
	c := v.put(r)
	<-came
	v.wantStores("b", "a")
	v.wantPayload(c, "first half, second half")
	openFolderStores(t, b, folders, "b").wantPayload(c, "first half, second half")
}

// If a former store's folder is missing at startup, its payloads must count as unavailable until it is back. The folder must not
// be recreated, which would make them look lost.
func TestFormerStoreThatIsAwayIsOpenedWhenItIsBack(t *testing.T) {
	t.Parallel()
	b, folders := new(book), t.TempDir()
	v := openFolderStores(t, b, folders, "a")
	c := v.put(strings.NewReader("text"))
	v.must(v.Use(t.Context(), v.url("b")))
	a := filepath.Join(folders, "a")
	v.must(os.Rename(a, a+".away"))

	next := openFolderStores(t, b, folders, "b")
	if _, err := next.read(c); !errors.Is(err, claimcheck.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
	if !strings.Contains(next.logs.String(), "cannot be opened") {
		t.Error("nothing was logged")
	}
	next.must(next.reopen(t.Context()))
	next.must(next.forget(t.Context()))
	if !slices.Contains(next.Ledger.Stores(), next.url("a")) {
		t.Error("a store that is away was forgotten")
	}
	next.must(os.Rename(a+".away", a))
	next.must(next.reopen(t.Context()))
	next.wantStores("b", "a")
	next.wantPayload(c, "text")
}

// An empty former store must stay open while another process, which has not switched stores yet, may still write to it.
func TestAStoreThatOthersMayWriteToIsNotForgotten(t *testing.T) {
	t.Parallel()
	v := openFolderStores(t, new(book), t.TempDir(), "a")
	unused, asked := false, ""
	v.Unused = func(_ context.Context, id string) (bool, error) {
		asked = id
		return unused, nil
	}
	former := v.Current()
	v.must(v.Use(t.Context(), v.url("b")))
	v.must(v.forget(t.Context()))
	v.wantStores("b", "a")
	if asked != former {
		t.Errorf("asked after %q, want %q", asked, former)
	}
	unused = true
	v.must(v.forget(t.Context()))
	v.wantStores("b")
}

// While a former store cannot be opened, lookups must fail rather than report "not found". That store may hold the only record of
// state such as a run's cancellation.
func TestNothingIsMissingWhileAFormerStoreCannotBeOpened(t *testing.T) {
	t.Parallel()
	v := openFolderStores(t, &book{urls: []string{"nats://claims"}}, t.TempDir(), "b")
	_, note := v.room.Note(t.Context(), "ns", "x")
	_, name := v.room.FirstNote(t.Context(), "ns", "x", nil, claimcheck.NoteTTL, func([]byte) bool { return true })
	_, notices := v.room.NoticesVersion(t.Context())
	for what, err := range map[string]error{"note": note, "name": name, "notices": notices} {
		if !errors.Is(err, claimcheck.ErrUnavailable) {
			t.Errorf("%s: got %v, want ErrUnavailable", what, err)
		}
	}
	v.wantPayload(v.put(strings.NewReader("text")), "text")
}

// If a former store's folder no longer exists, lookups report "not found" rather than an outage, so that users can move the data
// folder that contains the default store.
func TestAFormerFolderThatIsGoneHasNoNotes(t *testing.T) {
	t.Parallel()
	folders := t.TempDir()
	v := openFolderStores(t, &book{urls: []string{"file://" + filepath.Join(folders, "a")}}, folders, "b")
	if _, err := v.room.Note(t.Context(), "ns", "x"); !errors.Is(err, claimcheck.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
}
