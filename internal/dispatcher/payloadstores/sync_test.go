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

// syncedFolder is set in a process that stores one payload there, and ends.
const syncedFolder = "SIDESTEP_TEST_SYNCED_FOLDER"

// What the system is asked for decides what survives a loss of power: the file is synced
// before it gets its name, and the name before the payload counts as stored.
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
		"fsync(|/claims>",                  // the name payload
		"fsync(|/claims/payload>",          // the name ns
		"fsync(|/claims/payload/ns/|.tmp>", // the data
		"rename|/claims/payload/ns/",
		"fsync(|/claims/payload/ns>", // the payload's name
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
