package e2etest

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// shell runs commands, such as those of the manual, in bash.
type shell struct {
	t   *testing.T
	dir string // working directory for commands
}

func (c *shell) say(what ...any) {
	c.t.Helper()
	c.t.Log(append([]any{time.Now().Format(time.TimeOnly)}, what...)...)
}

func (c *shell) sh(script string) string {
	c.t.Helper()
	cmd := exec.Command("bash", "-eo", "pipefail", "-c", script)
	cmd.Dir = c.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s\n%v: %s", script, err, out)
	}
	return string(out)
}

// documented returns the first command block that contains text on a page of the manual.
func (c *shell) documented(page, text string) string {
	c.t.Helper()
	all, err := os.ReadFile("../../docs/" + page)
	for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)\n```").FindAllStringSubmatch(string(all), -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	c.t.Fatalf("%s has no command with %q: %v", page, text, err)
	return ""
}

// prints waits until the output of a script matches a pattern, and returns that output.
func (c *shell) prints(script, pattern string) (out string) {
	c.t.Helper()
	await.Within(c.t, guard, script, func() error {
		if out = c.sh(script + " || true"); regexp.MustCompile(pattern).MatchString(out) {
			return nil
		}
		time.Sleep(time.Second)
		return fmt.Errorf("it prints %q, want %s", out, pattern)
	})
	return out
}
