package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// scriptImport matches relative JavaScript imports. It skips type imports, which appear only in comments.
var scriptImport = regexp.MustCompile(`\b(?:from|import) "\./([^"]+)"`)

func TestPageScripts_HaveNoImportCycle(t *testing.T) {
	t.Parallel()
	files, _ := filepath.Glob("../../admin/page/static/*.js") // the pattern is valid
	imports := map[string][]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		name := filepath.Base(file)
		for _, match := range scriptImport.FindAllStringSubmatch(string(text), -1) {
			imports[name] = append(imports[name], match[1])
		}
	}
	if len(imports) == 0 {
		t.Fatal("no script imports another: the rule sees nothing")
	}
	var visit func(path []string, name string)
	visit = func(path []string, name string) {
		if i := slices.Index(path, name); i >= 0 {
			t.Fatalf("%s -> %s\n\tinstead: move what they share into a script that imports none of them", strings.Join(path[i:], " -> "), name)
		}
		for _, next := range imports[name] {
			visit(append(path, name), next)
		}
		delete(imports, name) // this script leads to no cycle, so do not visit it again
	}
	for name := range imports {
		visit(nil, name)
	}
}
