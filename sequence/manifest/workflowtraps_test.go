package manifest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestTheWorkflowsOfTheManualHaveNoTraps(t *testing.T) {
	t.Parallel()
	pages, _ := filepath.Glob("../../docs/*/*.md")
	example, noticed := regexp.MustCompile("(?s)```yaml\n(# \\S+\n[^`]*document:[^`]*)```"), ""
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range example.FindAllStringSubmatch(string(text), -1) {
			notices := func(file string) Problems {
				set, err := Parse(page, []byte(file))
				if err != nil {
					t.Fatal(err)
				}
				return set.Notices
			}
			if got := notices(m[1]); len(got) > 0 {
				t.Error(got)
			}
			noticed += notices(strings.ReplaceAll(m[1], "sidestep.dev/retry", "other")).Error()
		}
	}
	if want := "deliver.catch: catches the first 503"; !strings.Contains(noticed, want) {
		t.Errorf("without their retries got the notices %q, want %s", noticed, want)
	}
}
