package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// knativeName matches a non-comment line with "-kn-" in a string. Knative uses that infix in the channel names that it generates.
var knativeName = regexp.MustCompile(`(?m)^[ \t]*[^/* \t\n].*["'\x60].*-kn-.*$`)

// Tests and the tools in hack/ are exempt: they spell out Knative's channel names, as users do.
func TestOneFileKnowsKnativeNames(t *testing.T) {
	t.Parallel()
	const owner = "sequence/names.go"
	root, inOwner := os.DirFS("../../.."), 0
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch ext := path.Ext(name); {
		case err != nil:
			return err
		case d.IsDir() && (name == "hack" || name != "." && d.Name()[0] == '.'):
			return fs.SkipDir
		case d.IsDir(), ext != ".go" && ext != ".js", strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, name)
		for _, line := range knativeName.FindAllString(string(text), -1) {
			if name == owner {
				inOwner++
			} else {
				t.Errorf("%s: %s\n\tinstead: call a function of %s", name, strings.TrimSpace(line), owner)
			}
		}
		return err
	})
	if err != nil || inOwner == 0 {
		t.Errorf("found %d names in %s: %v", inOwner, owner, err)
	}
}
