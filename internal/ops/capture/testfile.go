package capture

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/ops/testfile"
)

// WriteTest returns a test file as YAML, beneath some lines of comment. What looks like a secret is hidden wherever it is, and
// equal values stay equal: so a case still passes whose output repeats one.
func WriteTest(f *testfile.File, comments ...string) ([]byte, error) {
	tokens := json.NewDecoder(bytes.NewReader(testfile.JSON(f)))
	tokens.UseNumber()
	w := testWriter{tokens: tokens, secrets: map[string]string{}}
	root := w.node("", 0)
	w.hide()
	var out bytes.Buffer
	for _, line := range comments {
		fmt.Fprintf(&out, "# %s\n", line)
	}
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	err := cmp.Or(e.Encode(root), e.Close())
	return out.Bytes(), err
}

// testWriter turns JSON into YAML with the same order of fields.
type testWriter struct {
	tokens  *json.Decoder
	texts   []*yaml.Node
	secrets map[string]string // with what stands for each
}

// Shorter values are mostly words such as "ok", which a workflow decides by, and which other texts have in them.
const shortestSecret = 8

// node reads the value of a field.
func (w *testWriter) node(field string, depth int) *yaml.Node {
	from := w.tokens.InputOffset()
	token, _ := w.tokens.Token() // it was just encoded
	switch token := token.(type) {
	case string:
		n := textNode(token)
		w.texts = append(w.texts, n)
		likely := len(token) >= shortestSecret || token != "" && strings.Contains(strings.ToLower(field), "passw")
		if isSecret(field) && likely && w.secrets[token] == "" && !strings.Contains(token, "://") && !strings.Contains(token, "***") {
			w.secrets[token] = fmt.Sprint(hidden, strings.Repeat("x", max(0, len(token)-len(hidden)-1)), len(w.secrets)+1) // a schema may want its length
		}
		return n
	case json.Delim:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		if token == '{' {
			n.Kind = yaml.MappingNode
		}
		for w.tokens.More() {
			if token == '{' {
				key, _ := w.tokens.Token()
				field = fmt.Sprint(key)
				n.Content = append(n.Content, textNode(field))
			}
			n.Content = append(n.Content, w.node(field, depth+1))
		}
		if _, _ = w.tokens.Token(); depth > 2 && w.tokens.InputOffset()-from < 80 {
			n.Style = yaml.FlowStyle
		}
		return n
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: string(testfile.JSON(token))}
	}
}

func textNode(text string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
	if text == "<<" || strings.ContainsAny(text, "\n\t\u0085\u2028\u2029") { // the encoder's own choice does not always keep these
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}

func (w *testWriter) hide() {
	var pairs []string
	for _, secret := range slices.SortedFunc(maps.Keys(w.secrets), func(a, b string) int { return len(b) - len(a) }) {
		if len(secret) >= shortestSecret {
			pairs = append(pairs, secret, w.secrets[secret])
		}
	}
	within := strings.NewReplacer(pairs...)
	for _, n := range w.texts {
		n.Value = cmp.Or(w.secrets[n.Value], Text(within.Replace(n.Value)))
	}
}
