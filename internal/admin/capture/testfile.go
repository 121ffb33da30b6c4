package capture

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// WriteTest encodes a test file as YAML, preceded by the given comment lines. It masks everything that looks like a secret. Equal
// secrets get equal placeholders, so a case whose output repeats a secret still passes.
func WriteTest(f *testfile.File, comments ...string) ([]byte, error) {
	root := treeOf(testfile.JSON(f))
	secrets := newTestSecrets(root)
	secrets.hideIn(root)
	var out bytes.Buffer
	for _, line := range comments {
		fmt.Fprintf(&out, "# %s\n", secrets.within.Replace(line))
	}
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	err := cmp.Or(e.Encode(root), e.Close())
	return out.Bytes(), err
}

// treeOf turns valid JSON into YAML with the same order of fields.
func treeOf(text []byte) *yaml.Node {
	tokens := json.NewDecoder(bytes.NewReader(text))
	tokens.UseNumber()
	return readNode(tokens, 0)
}

func readNode(tokens *json.Decoder, depth int) *yaml.Node {
	from := tokens.InputOffset()
	token, _ := tokens.Token() // the input is known to be valid JSON
	switch token := token.(type) {
	case string:
		return textNode(token)
	case json.Delim:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		if token == '{' {
			n.Kind = yaml.MappingNode
		}
		for tokens.More() {
			n.Content = append(n.Content, readNode(tokens, depth+1))
		}
		if _, _ = tokens.Token(); depth > 2 && tokens.InputOffset()-from < 80 {
			n.Style = yaml.FlowStyle
		}
		return n
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: string(testfile.JSON(token))}
	}
}

func textNode(text string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
	if text == "<<" || strings.ContainsAny(text, "\n\t\u0085\u2028\u2029") { // quote these, or the YAML may not decode to the same text
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}
