package payloadstores

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// syncedFolder is the environment variable that makes a child process store one payload in the given folder and exit.
const syncedFolder = "SIDESTEP_TEST_SYNCED_FOLDER"

// The order of system calls decides what survives a power loss. The file must be synced before it is renamed, and its folder
// before the payload counts as stored.
func TestWithSyncThePayloadIsOnTheDiskBeforeItIsStored(t *testing.T) {
	if dir := os.Getenv(syncedFolder); dir != "" {
		storeOne(t, dir)
		return
	}
	tracer, err := exec.LookPath("strace")
	if err != nil {
		t.Skip("strace is not installed")
	}
	dir := t.TempDir()
	calls := filepath.Join(dir, "calls")
	if out, err := exec.Command(tracer, "-o", calls, "true").CombinedOutput(); err != nil {
		t.Skipf("strace may not be used here: %v %s", err, out)
	}
	c := exec.Command(tracer, "-f", "-y", "-e", "trace=fsync,/^rename", "-o", calls, os.Args[0], "-test.run", "^"+t.Name()+"$")
	c.Env = append(os.Environ(), syncedFolder+"="+filepath.Join(dir, "claims"))
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	trace, err := os.ReadFile(calls)
	if err != nil {
		t.Fatal(err)
	}
	rest := string(trace)
	for _, next := range []string{
		"fsync(|/claims>",                  // persists the folder "payload"
		"fsync(|/claims/payload>",          // persists the folder "ns"
		"fsync(|/claims/payload/ns/|.tmp>", // persists the data
		"rename|/claims/payload/ns/",
		"fsync(|/claims/payload/ns>", // persists the rename
	} {
		found := false
		for !found && rest != "" {
			var line string
			line, rest, _ = strings.Cut(rest, "\n")
			found = inOrder(line, strings.Split(next, "|"))
		}
		if !found {
			t.Fatalf("%q is missing, or comes too early, in\n%s", next, trace)
		}
	}
}

func inOrder(line string, parts []string) bool {
	for _, p := range parts {
		_, after, ok := strings.Cut(line, p)
		if !ok {
			return false
		}
		line = after
	}
	return true
}

func storeOne(t *testing.T, dir string) {
	t.Helper()
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(t.Context(), "file://"+dir, Config{Ledger: new(book), Keys: keys, Sync: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	_, err = s.Room().Store(t.Context(), claimcheck.Payload{Owner: "ns/a", Length: 4, Rest: strings.NewReader("data")})
	if err != nil {
		t.Fatal(err)
	}
}
