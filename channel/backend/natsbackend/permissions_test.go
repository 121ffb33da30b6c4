package natsbackend

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// subjectsUsed is a server logger that records the subjects that clients publish and subscribe to.
type subjectsUsed struct {
	logger
	mu   sync.Mutex
	used map[string][]string // subjects keyed by operation, "PUB" or "SUB"
}

var operation = regexp.MustCompile(`<<- \[H?(PUB|SUB) (\S+)`)

func (u *subjectsUsed) Tracef(format string, v ...any) {
	if m := operation.FindStringSubmatch(fmt.Sprintf(format, v...)); m != nil {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.used[m[1]] = append(u.used[m[1]], m[2])
	}
}

// uses reports whether any subject used for op matches pattern.
func (u *subjectsUsed) uses(op, pattern string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, s := range u.used[op] {
		if server.SubjectsCollide(s, pattern) {
			return true
		}
	}
	return false
}

// documented returns configuration example number n from docs/administration/backends.md.
func documented(t *testing.T, n int) string {
	t.Helper()
	page := string(readFile(t, filepath.Join("..", "..", "..", "docs", "administration", "backends.md")))
	parts := strings.Split(page, "```conf\n")
	if len(parts) <= n+1 {
		t.Fatalf("the page has %d configurations", len(parts)-1)
	}
	config, _, _ := strings.Cut(parts[n+1], "```")
	return config
}

// allowed returns the subjects listed in a permissions configuration.
func allowed(config string) (subjects []string) {
	for _, m := range regexp.MustCompile(`(?m)^\s*"(\S+)"`).FindAllStringSubmatch(config, -1) {
		subjects = append(subjects, m[1])
	}
	return subjects
}

// restricted runs a server whose user has only the given permissions.
func restricted(t *testing.T, permissions string) (c Config, trace *subjectsUsed, complaints *testlog.Buffer) {
	t.Helper()
	complaints = new(testlog.Buffer)
	trace = &subjectsUsed{logger: logger{log: complaints.Logger()}, used: make(map[string][]string)}
	address := runConfigured(t, `
		listen: "ADDRESS"
		max_traced_msg_len: 100 # quoting whole payloads takes seconds under the race detector
		jetstream: {store_dir: "FOLDER"}
		authorization: {users: [{user: a, password: a, `+permissions+`}]}`, trace)
	return Config{
		URL: "nats://" + address, User: "a", Password: "a", InboxPrefix: "_INBOX_sidestep", Logger: complaints.Logger(),
	}, trace, complaints
}

func (u *subjectsUsed) wantAll(t *testing.T, op string, allowed []string) {
	t.Helper()
	if len(allowed) == 0 {
		t.Errorf("%s: nothing is allowed", op)
	}
	for _, a := range allowed {
		if !u.uses(op, a) {
			t.Errorf("%s %s is allowed, and nobody needs it", op, a)
		}
	}
}

func wantNoViolation(t *testing.T, complaints *testlog.Buffer) {
	t.Helper()
	if said := complaints.String(); strings.Contains(strings.ToLower(said), "violation") {
		t.Errorf("something else is needed:\n%s", said)
	}
}

// The permissions in docs/administration/backends.md must be sufficient, and each of them must be needed.
func TestTheDocumentedPermissionsAreThoseThatAreNeeded(t *testing.T) {
	t.Parallel()
	permissions := documented(t, 0)
	c, trace, complaints := restricted(t, permissions)
	everything(t, connectTo(t, c))
	everything(t, connectTo(t, c))
	wantNoViolation(t, complaints)
	publishing, listening, _ := strings.Cut(permissions, "subscribe:")
	trace.wantAll(t, "PUB", allowed(publishing))
	trace.wantAll(t, "SUB", allowed(listening))
}

// The documented permissions for storing payloads in NATS must be sufficient, and each of them must be needed.
func TestTheDocumentedPermissionsForPayloadsAreThoseThatAreNeeded(t *testing.T) {
	t.Parallel()
	more := allowed(documented(t, 1))
	permissions := strings.Replace(documented(t, 0), "publish: {allow: [", `publish: {allow: ["`+strings.Join(more, `", "`)+`", `, 1)
	c, trace, complaints := restricted(t, permissions)
	defer wantNoViolation(t, complaints)
	conn, err := Dial(c, "payloads")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	for range 2 { // the first Open creates the bucket, and the second finds it
		s, err := natsstore.Open(ctxOf(t), conn, natsstore.Config{Bucket: "claims"})
		if err != nil {
			t.Fatal(err)
		}
		keepPayload(t, s, 10)
		keepPayload(t, s, 5<<20)
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	trace.wantAll(t, "PUB", more)
}

func keepPayload(t *testing.T, s claimcheck.Store, size int) {
	t.Helper()
	const name = "payload"
	if err := s.Put(ctxOf(t), name, bytes.NewReader(make([]byte, size))); err != nil {
		t.Fatal(err)
	}
	r, err := s.Open(ctxOf(t), name, 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := io.Copy(io.Discard, r); n != int64(size) || err != nil {
		t.Errorf("%d bytes, %v; want %d", n, err, size)
	}
	r.Close()
	for _, err := range s.List(ctxOf(t), "") {
		if err != nil {
			t.Error(err)
		}
	}
	if err := s.Delete(ctxOf(t), name); err != nil {
		t.Error(err)
	}
}

// A NATS account set up for an older release may forbid the subjects on which subscribers forward records to each other. The
// backend must still work, and log no warnings.
func TestAnAccountMayForbidToGiveRecords(t *testing.T) {
	t.Parallel()
	permissions := regexp.MustCompile(`(?m)^.*"sidestep\.to\..*\n`).ReplaceAllString(documented(t, 0), "")
	c, _, complaints := restricted(t, permissions)
	b := connectTo(t, c)
	everything(t, b)
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	await.For(t, "word that records cannot be given", func() error {
		if !strings.Contains(complaints.String(), "the account has no permission for that") {
			return errors.New("there is none")
		}
		return nil
	})
	if at := sub.Address(); at != "" {
		t.Errorf("others are told to give records at %s", at)
	}
	if said := complaints.String(); strings.Contains(said, `level=WARN msg="JetStream`) {
		t.Errorf("warned:\n%s", said)
	}
}
