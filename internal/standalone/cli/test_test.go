package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode"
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

func output(t *testing.T, c Command, args ...string) (status int, text string) {
	var out strings.Builder
	status = Program{Name: "sidestep", Stdout: &out, Stderr: &out}.Run(t.Context(), c, args)
	return status, out.String()
}

func TestInit_OverwritesNothingAndFollowsNoLink(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(
		os.MkdirAll("used/.sidestep", 0o700), os.Mkdir("linked", 0o700), os.Mkdir("outside", 0o700),
		os.WriteFile("used/.sidestep/.gitignore", []byte("mine"), 0o600), os.WriteFile("outside/notes", []byte("mine"), 0o600),
		os.Symlink("../../outside/notes", "used/.sidestep/workflow.json"), os.Symlink("../../outside/absent", "used/.sidestep/test.json"),
		os.Symlink("../outside", "linked/.sidestep"),
	); err != nil {
		t.Fatal(err)
	}
	if status, text := output(t, Init, "used"); status != ExitOK || strings.Count(text, "kept ") != 3 || !strings.Contains(text, "has the line /data") {
		t.Errorf("in a used folder: status %d\n%s", status, text)
	}
	if status, text := output(t, Init, "linked"); status != ExitUsage {
		t.Errorf("with a linked folder: status %d\n%s", status, text)
	}
	for _, name := range []string{"used/.sidestep/.gitignore", "outside/notes"} {
		if text, _ := os.ReadFile(name); string(text) != "mine" {
			t.Errorf("%s was overwritten", name)
		}
	}
	for _, dir := range []string{"linked", "outside"} {
		if files, _ := os.ReadDir(dir); len(files) != 1 {
			t.Errorf("%s has %v", dir, files)
		}
	}
}

func TestTestAndCheck_PrintNoControlCharacters(t *testing.T) {
	t.Chdir(t.TempDir())
	const document = "document: {dsl: 1.0.3, namespace: shop, name: greet, version: 1.0.0}\n"
	for name, text := range map[string]string{
		"greet.yaml":       document + "do: [a: {set: {}}]",
		"broken.yaml":      document + `do: ["\e": {"\e": 1}]`,
		"\u009b.yaml":      `{apiVersion: v1, kind: "\e", metadata: {name: a}}`,
		"field.test.yaml":  `{workflow: greet.yaml, "\e[2J\r": 1, cases: [name: a]}`,
		"absent.test.yaml": `{workflow: "\e.yaml", cases: [name: a]}`,
		"broken.test.yaml": `{workflow: broken.yaml, cases: [name: a]}`,
		"\u009b.test.yaml": `{workflow: greet.yaml, cases: [{name: "\e", expect: {output: {"\e": 1}}}]}`,
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []Command{Test, Check} {
		for _, paths := range [][]string{{"."}, {"\x1b"}, {"greet.yaml", "\u009b.yaml"}} {
			if _, text := output(t, c, paths...); text == "" || strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }) {
				t.Errorf("%s %q prints %q", c.Name, paths, text)
			}
		}
	}
}

func TestCheck_WarnsOfSlips(t *testing.T) {
	t.Chdir(t.TempDir())
	const service = "\n---\n{apiVersion: v1, kind: Service, metadata: {name: pay, annotations: {sidestep.dev/address: 'http://127.0.0.1:1', "
	for _, c := range []struct{ metadata, task, annotation, want string }{
		{"sidestep.dev/labels: {c: .customer}", "wait: 1d", "", "write '${ .customer }'"},
		{"", "set: {a: ['$context.id | tostring']}", "", "write '${ $context.id | tostring }'"},
		{"example.dev/retry: 1", "set: {a: [.csv, ., ./a, $5, .NET is fine]}, timeout: {after: PT1M}", "", ""},
		{"sidestep.io/retry: {}", "wait: 1d", "", "write sidestep.dev/retry"},
		{"", "wait: 1d, metadata: {sidstep.dev/retry: {}}", "", "write sidestep.dev/retry"},
		{"", "wait: 1d", "sidestep/repeatable: 'false'", "write sidestep.dev/repeatable"},
		{"", "wait: P1M", "", "P30D"},
		{"sidestep.dev/channel: {deduplicate: 1h, delivery: {retry: 1, backoffDelay: P1M}}", "wait: 1d", "", "PT1M"},
		{"", "wait: 1d", "sidestep.dev/answers-within: P2M", "P30D"},
		{
			"sidestep.dev/targets: {pay: {ref: {apiVersion: v1, kind: Service, name: pay}}}",
			"try: [b: {call: event, with: {target: pay, event: {type: t, data: 1}}}], catch: {retry: {}}", "sidestep.dev/repeatable: 'false'", "task b again",
		},
	} {
		text := "document: {dsl: 1.0.3, namespace: default, name: w, version: 1.0.0, metadata: {" + c.metadata + "}}\ndo: [a: {" + c.task + "}]"
		if err := os.WriteFile("w.yaml", []byte(text+service+c.annotation+"}}}"), 0o600); err != nil {
			t.Fatal(err)
		}
		if status, got := output(t, Check, "w.yaml"); status != ExitOK || !strings.Contains(got, c.want) || strings.Count(got, "w.yaml:") != min(1, len(c.want)) {
			t.Errorf("%+v: status %d\n%s", c, status, got)
		}
	}
}

func TestTest_KeepsLeadingZerosAndGivesHeaders(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(
		os.WriteFile("w.yaml", []byte("document: {dsl: 1.0.3, namespace: a, name: w, version: 1.0.0}\ndo: [a: {set: $workflow.headers.zip | tonumber}]"), 0o600),
		os.WriteFile("w.test.yaml", []byte("{workflow: w.yaml, cases: [{name: a, headers: {Zip: 1234}, expect: {output: 01234}}]}"), 0o600))
	if _, got := output(t, Test); err != nil || !strings.Contains(got, `got 1234, want "01234"`) {
		t.Error(got, err)
	}
}
