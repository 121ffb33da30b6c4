package capture

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Size limits for the event's data and for the entire capture file.
const (
	MaxDataBytes = 8 << 20
	MaxBytes     = 16 << 20
)

// Write encodes a Capture and its flow's objects as YAML. The given strings become comment lines at the top.
func Write(c *Capture, objects []map[string]any, about ...string) ([]byte, error) {
	var b bytes.Buffer
	for _, line := range about {
		fmt.Fprintf(&b, "# %s\n", strings.Map(printable, line))
	}
	e := yaml.NewEncoder(&b)
	e.SetIndent(2)
	if err := e.Encode(c); err != nil {
		return nil, err
	}
	for _, o := range objects {
		n := new(yaml.Node)
		if err := n.Encode(o); err != nil {
			return nil, err
		}
		explain(n)
		if err := e.Encode(n); err != nil {
			return nil, err
		}
	}
	if err := e.Close(); err != nil {
		return nil, err
	}
	if b.Len() > MaxBytes {
		return nil, fmt.Errorf("the file would have %d MiB, and may have %d", b.Len()>>20, MaxBytes>>20)
	}
	return b.Bytes(), nil
}

// printable replaces unprintable characters with spaces, so that a comment stays on one line.
func printable(r rune) rune {
	if !unicode.IsPrint(r) {
		return ' '
	}
	return r
}

// explain adds a comment beside each empty address of a Service.
func explain(n *yaml.Node) {
	for i, child := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 && child.Value == addressAnnotation && n.Content[i+1].Value == "" {
			n.Content[i+1].LineComment = "# where it is on this machine: http://127.0.0.1:PORT"
		}
		explain(child)
	}
}

// text is a string that encodes as readable YAML and round-trips exactly, even if an editor changes the file's line endings.
type text string

// MarshalYAML implements yaml.Marshaler.
func (t text) MarshalYAML() (any, error) {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: string(t)}
	switch {
	case strings.Contains(n.Value, "\r"), strings.TrimLeft(n.Value, " \t\n") != n.Value:
		n.Style = yaml.DoubleQuotedStyle // a literal block would take leading white space for its indent
	case strings.Contains(n.Value, "\n"):
		n.Style = yaml.LiteralStyle
	}
	return n, nil
}

// isText reports whether data is readable text that YAML can hold unchanged.
func isText(data []byte) bool {
	if !utf8.Valid(data) {
		return false
	}
	const joiners = "\u200c\u200d" // zero-width characters that occur in words and emoji
	for _, r := range string(data) {
		if !unicode.IsGraphic(r) && !strings.ContainsRune("\n\r\t"+joiners, r) {
			return false
		}
	}
	return true
}

// wrapped breaks s into lines short enough for an editor.
func wrapped(s string) string {
	const width = 76
	var b strings.Builder
	for len(s) > width {
		b.WriteString(s[:width] + "\n")
		s = s[width:]
	}
	b.WriteString(s)
	return b.String()
}
