package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFromInitToAFailingTest(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "orders")
	expect := func(status int, text string, c Command, args ...string) {
		t.Helper()
		var out strings.Builder
		if got := (Program{Name: "sidestep", Stdout: &out, Stderr: &out}).Run(t.Context(), c, args); got != status || !strings.Contains(out.String(), text) {
			t.Errorf("%s %q: status %d, want %d and %q:\n%s", c.Name, args, got, status, text, &out)
		}
	}
	add := func(text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "more.test.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	expect(ExitUsage, "has no file *.test.yaml", Test, filepath.Dir(dir))
	expect(ExitOK, "shop.py", Init, dir)
	expect(ExitUsage, "order.yaml exists", Init, dir)
	expect(ExitOK, "can be used: 1 workflow", Check, dir, "--env", "SHOP=http://shop.example")
	expect(ExitUsage, "did you mean SHOP?", Check, "-f", dir, "--env", "SHOPS=http://shop.example")
	expect(ExitOK, `"Sidestep test"`, Schema, "test")
	expect(ExitOK, "2 passed, 0 failed", Test, dir, filepath.Join(dir, "order.yaml"))
	expect(ExitOK, "not reached in shop/order: ship", Test, dir, "--run", "declined")
	expect(ExitUsage, "matches the name of no case", Test, dir, "--run", "nothing like it")
	add("workflow: order.yaml\ncases: [name: no answers]")
	junit := filepath.Join(dir, "reports", "junit.xml")
	expect(ExitError, "2 passed, 1 failed", Test, dir, "--junit", junit)
	if text, err := os.ReadFile(junit); !strings.Contains(string(text), `failures="1"`) {
		t.Errorf("%v\n%s", err, text)
	}
	add("workflow: absent.yaml\ncases: [name: a]")
	expect(ExitUsage, "absent.yaml: cannot be read", Test, dir)
}
