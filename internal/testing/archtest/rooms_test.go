package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// wholeOfTheEngine matches non-comment uses of engine names that would give a subsystem more access than it has declared.
var wholeOfTheEngine = regexp.MustCompile(`(?m)^[^/\n]*\bengine\.(Engine|Parts|Config|Task\w*|Inbox|New)\b.*$`)

func TestRoomsDeclareWhatTheyNeed(t *testing.T) {
	t.Parallel()
	uses := func(folder string) (lines []string) {
		files, err := filepath.Glob(filepath.Join("../../..", folder, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s has no files: %v", folder, err)
		}
		for _, name := range files {
			if strings.HasSuffix(name, "_test.go") {
				continue // tests may use the whole engine to set up their subsystem
			}
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			lines = append(lines, wholeOfTheEngine.FindAllString(string(text), -1)...)
		}
		return lines
	}
	if len(uses("channel")) == 0 {
		t.Error("package channel does not use the engine: the rule sees nothing")
	}
	for _, subsystem := range subsystems[1:] {
		for _, line := range uses(subsystem) {
			t.Errorf("%s: %s\n\tinstead: add the store to its Deps, or the method to one of its own interfaces", subsystem, line)
		}
	}
}
