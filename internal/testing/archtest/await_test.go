package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// poller matches a hand-written polling helper: a function that takes a condition and sleeps in a loop.
var poller = regexp.MustCompile(`(?m)^func .*what string, \w+ func\(\) (bool|error)\) \{\n(\t.*\n){0,3}\tfor .*time\.Sleep\(`)

func TestTestsWaitWithPackageAwait(t *testing.T) {
	t.Parallel()
	root := os.DirFS("../../..")
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		// Skip hack/, because some of its modules cannot import this module.
		if path != "." && entry != nil && entry.IsDir() && (path == "hack" || path[0] == '.') {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(root, path)
		if poller.Match(source) {
			t.Errorf("%s has a function that polls a condition\n\tinstead: call await.For of internal/testing/await", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
