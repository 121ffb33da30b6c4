package workflowtest

import (
	"cmp"
	"encoding/xml"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

var update = flag.Bool("update", false, "write testdata/failing/report.txt anew")

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func save(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func runAll(t *testing.T, path string) (*Report, string) {
	t.Helper()
	report := must(Run(t.Context(), must(Find(path)), regexp.MustCompile("")))
	var out strings.Builder
	report.Print(&out, false)
	return report, out.String()
}

func mustPass(t *testing.T, path string) (printed string) {
	t.Helper()
	report, out := runAll(t, path)
	if passed, failed, unusable := report.Count(); passed == 0 || failed+unusable > 0 {
		t.Error(out)
	}
	return out
}

func TestEachKindOfAnswerAndExpectation(t *testing.T) {
	t.Parallel()
	mustPass(t, "testdata/passing")
}

func TestFailuresSayWhatIsWrong(t *testing.T) {
	t.Parallel()
	report, got := runAll(t, "testdata/failing")
	if *update {
		save(t, "testdata/failing", "report.txt", got)
	}
	if got != string(must(os.ReadFile("testdata/failing/report.txt"))) {
		t.Errorf("the report differs from testdata/failing/report.txt:\n%s", got)
	}
	var junit struct {
		Failures []string `xml:"testsuite>testcase>failure"`
		Errors   []string `xml:"testsuite>testcase>error"`
	}
	_, failed, unusable := report.Count()
	if err := xml.Unmarshal(report.JUnit(), &junit); err != nil || len(junit.Failures) != failed || len(junit.Errors) != unusable {
		t.Errorf("%v in\n%s", err, report.JUnit())
	}
}

func TestFilesAreReadAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	const text = "workflow: .\\w.yaml\ncases:\n  - &a {name: a, input: [é, no, 010, 2030-01-01], expect: {output: [é, 'no', '010', '2030-01-01']}}\n  - {<<: *a, name: 2}\n"
	dir := t.TempDir()
	save(t, dir, "w.yaml", "{document: {dsl: 1.0.3, namespace: a, name: b, version: 1}, do: [a: {set: .}]}")
	save(t, dir, "notepad.TEST.YML", "\ufeff"+strings.ReplaceAll(text, "\n", "\r\n"))
	save(t, dir, "powershell.test.yaml", must(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)))
	save(t, dir, "joined.test.yaml", "---\n"+text+"---\n"+text+"---\n")
	save(t, dir, "._macos.test.yaml", "\x00\x05")
	if out := mustPass(t, dir); !strings.Contains(out, "8 passed") {
		t.Error(out)
	}
}

// The files in testdata/manual/PAGE test the workflows shown in docs/PAGE.md. The tutorial includes its own tests.
func TestTheExamplesOfTheManual(t *testing.T) {
	t.Parallel()
	shown := regexp.MustCompile("(?ms)^```yaml\n((?:# (\\S+\\.yaml)\n|document:).*?)^```$")
	const tutorial = "start/first-workflow/order.test.yaml"
	for _, test := range append(must(Find("testdata/manual")), tutorial) {
		dir := t.TempDir()
		page := strings.TrimPrefix(filepath.Dir(test), "testdata/manual/")
		for _, file := range shown.FindAllStringSubmatch(string(must(os.ReadFile("../../../docs/"+page+".md"))), -1) {
			save(t, dir, cmp.Or(file[2], "unnamed.yaml"), file[1])
		}
		if test != tutorial {
			save(t, dir, filepath.Base(test), string(must(os.ReadFile(test))))
		}
		if out := mustPass(t, filepath.Join(dir, filepath.Base(test))); strings.Contains(out, "not reached") {
			t.Error(out)
		}
	}
}

func TestCallsBeyondTheLimitOfWaitsTakeTurns(t *testing.T) {
	t.Parallel()
	const loop = "metadata: {sidestep.dev/parallel: 12}, for: {in: '[range(12)]'}"
	dir := t.TempDir()
	save(t, dir, "w.yaml", "{document: {dsl: 1.0.3, namespace: a, name: b, version: 1}, do: [a: {"+loop+", do: [b: {"+loop+
		", do: [c: {metadata: {sidestep.dev/answers-within: 1h}, call: http, with: {method: post, endpoint: 'http://s'}}]}]}, n: {set: '${ flatten | add }'}]}")
	save(t, dir, "w.test.yaml", "{workflow: w.yaml, cases: [{name: a, calls: {a/b/c: {later: {after: 40m, body: 1}}}, expect: {output: 144}}]}")
	mustPass(t, dir)
}
