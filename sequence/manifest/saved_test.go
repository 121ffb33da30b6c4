package manifest_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const byteOrderMark = "\ufeff"

// inUTF16 returns a function that encodes text as UTF-16, like PowerShell's > operator.
func inUTF16(order binary.ByteOrder) func(string) string {
	return func(s string) string {
		var b []byte
		for _, u := range utf16.Encode([]rune(byteOrderMark + s)) {
			b = binary.BigEndian.AppendUint16(b, u)
			if order == binary.LittleEndian {
				b[len(b)-2], b[len(b)-1] = b[len(b)-1], b[len(b)-2]
			}
		}
		return string(b)
	}
}

// eachLine returns a function that applies change to each non-comment line of a text.
func eachLine(change func(string) string) func(string) string {
	return func(s string) string {
		var b strings.Builder
		for line := range strings.Lines(s) {
			if !strings.HasPrefix(strings.TrimSpace(line), "#") {
				line = change(strings.TrimSuffix(line, "\n")) + "\n"
			}
			b.WriteString(line)
		}
		return b.String()
	}
}

// decoded returns the YAML documents in text.
func decoded(t *testing.T, text string) (docs []*yaml.Node) {
	t.Helper()
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		n := new(yaml.Node)
		err := d.Decode(n)
		if errors.Is(err, io.EOF) {
			return docs
		}
		if err != nil {
			t.Fatal(err)
		}
		docs = append(docs, n)
	}
}

// encoded re-encodes the YAML documents in text with the given indentation and styles.
func encoded(t *testing.T, text string, indent int, scalar, collection yaml.Style) string {
	t.Helper()
	var restyle func(n *yaml.Node)
	restyle = func(n *yaml.Node) {
		switch {
		case n.Kind != yaml.ScalarNode:
			n.Style = collection
		case n.ShortTag() == "!!str" && n.Style&yaml.LiteralStyle == 0:
			n.Style = scalar
		}
		for _, c := range n.Content {
			restyle(c)
		}
	}
	var b bytes.Buffer
	e := yaml.NewEncoder(&b)
	e.SetIndent(indent)
	for _, n := range decoded(t, text) {
		restyle(n.Content[0])
		if err := e.Encode(n); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// asList wraps the objects in text in a List, as kubectl get -o yaml or -o json does.
func asList(t *testing.T, text string, write func(any) ([]byte, error)) string {
	t.Helper()
	list := map[string]any{"apiVersion": "v1", "kind": "List", "metadata": map[string]any{"resourceVersion": ""}}
	var items []any
	for _, n := range decoded(t, text) {
		var o map[string]any
		if err := n.Decode(&o); err != nil {
			t.Fatal(err)
		}
		o["status"] = map[string]any{"observedGeneration": 1}
		items = append(items, o)
	}
	list["items"] = items
	b, err := write(list)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

var documentStart = regexp.MustCompile(`(?m)^---$`)

// saved returns transformations that mimic how different editors and tools save the same file.
func saved(t *testing.T) map[string]func(string) string {
	t.Helper()
	again := func(indent int, scalar, collection yaml.Style) func(string) string {
		return func(s string) string { return encoded(t, s, indent, scalar, collection) }
	}
	return map[string]func(string) string{
		"Windows line ends":       func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"old Mac line ends":       func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"no line end at the end":  func(s string) string { return strings.TrimRight(s, "\n") },
		"a byte order mark":       func(s string) string { return byteOrderMark + s },
		"one in each joined file": func(s string) string { return byteOrderMark + documentStart.ReplaceAllString(s, "---\n"+byteOrderMark) },
		"UTF-16, little endian":   inUTF16(binary.LittleEndian),
		"UTF-16, big endian":      inUTF16(binary.BigEndian),
		"spaces at the ends":      eachLine(func(s string) string { return s + "  " }),
		"tabs at the ends":        eachLine(func(s string) string { return s + "\t" }),
		"comments after a tab":    eachLine(func(s string) string { return s + "\t# note" }),
		"blank lines between":     eachLine(func(s string) string { return s + "\n   " }),
		"indented by four":        again(4, 0, 0),
		"in double quotes":        again(2, yaml.DoubleQuotedStyle, 0),
		"in single quotes":        again(2, yaml.SingleQuotedStyle, 0),
		"in flow style":           again(2, 0, yaml.FlowStyle),
		"a List in YAML":          func(s string) string { return asList(t, s, yaml.Marshal) },
		"a List in JSON":          func(s string) string { return asList(t, s, json.Marshal) },
		"a List in JSON with tabs": func(s string) string {
			return asList(t, s, func(v any) ([]byte, error) { return json.MarshalIndent(v, "", "\t") })
		},
		"marks around each document": func(s string) string { return "---\n" + documentStart.ReplaceAllString(s, "...\n---") + "...\n" },
	}
}

// meaning parses a file and describes the result, so that two files can be compared.
func meaning(t *testing.T, name, text string) string {
	t.Helper()
	set, err := manifest.Parse(name, []byte(text))
	if err != nil {
		t.Errorf("%s: %v", name, err)
		return ""
	}
	table, addresses, err := set.Table(manifest.TableOptions{UID: uid})
	if err != nil {
		t.Fatal(err)
	}
	b, err := json.MarshalIndent([]any{table, addresses, set.Config, set.LocalPods(), set.ColocatedServices(), len(set.Notices)}, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestFilesMeanTheSameHoweverTheyWereSaved(t *testing.T) {
	t.Parallel()
	samples, err := filepath.Glob("../../config/samples/*.yaml")
	if err != nil || len(samples) == 0 {
		t.Fatalf("no samples: %v", err)
	}
	for _, path := range append(samples, "../../config/400-config-sidestep.yaml") {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text := string(b)
		if strings.Contains(path, "config-sidestep") {
			text, _, _ = strings.Cut(text, "\n---\n") // keep only the first document
			text += "\n  dispatch: |\n    maxInFlight: 7\n    byteBudget: 0.5Gi\n  claim-check: |\n    ttl: 7d\n"
		}
		want := meaning(t, path, text)
		ways := saved(t)
		for _, way := range slices.Sorted(maps.Keys(ways)) {
			if got := meaning(t, filepath.Base(path)+" with "+way, ways[way](text)); got != want {
				t.Errorf("%s with %s means\n%s\nwant\n%s", path, way, got, want)
			}
		}
	}
}

func TestWhatCannotBeReadAsTextNamesTheCause(t *testing.T) {
	t.Parallel()
	const flow = "apiVersion: flows.knative.dev/v1\nkind: Sequence\nmetadata: {name: s}\n"
	for name, tt := range map[string]struct{ text, want string }{
		"a Windows code page":     {flow + "# gr\xfc\xdfe\n", "a.yaml:4: is not in UTF-8"},
		"a tab":                   {flow + "spec:\n\tsteps: []\n", "a.yaml:5: is not YAML: the line is indented with a tab"},
		"text from a web page":    {"apiVersion:\u00a0flows.knative.dev/v1\nkind: Sequence\n", "a.yaml:1: is not YAML: the line has a no-break space"},
		"and indented so":         {"apiVersion: v1\n\u00a0\u00a0kind: List\n", "a.yaml:2: is indented with a no-break space"},
		"JSON with tabs":          {"{\n\t\"apiVersion\": \"v1\"\n\t\"kind\": \"List\"\n}\n", "did not find expected ',' or '}'"},
		"text from a chat":        {"```yaml\n" + flow + "```\n", "a.yaml:1: is not YAML: the line is the fence of a code block"},
		"a kind in other letters": {strings.Replace(flow, "Sequence", "sequence", 1), "did you mean Sequence?"},
	} {
		if _, err := manifest.Parse("a.yaml", []byte(tt.text)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %s", name, err, tt.want)
		}
	}
}
