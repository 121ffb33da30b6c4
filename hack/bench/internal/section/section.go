// Package section replaces the text between two markers in a Markdown file.
//
//	<!-- NAME:begin -->
//	text
//	<!-- NAME:end -->
package section

import (
	"bytes"
	"fmt"
	"os"
)

// Write replaces the named section of a file with text. Each marker must occur exactly once. On error, the file is unchanged.
func Write(path, name, text string) error {
	doc, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the document: %w", err)
	}
	if doc, err = Replace(doc, name, text); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if err := os.WriteFile(path, doc, 0o644); err != nil {
		return fmt.Errorf("write the document: %w", err)
	}
	return nil
}

// Replace is Write for a document in memory.
func Replace(doc []byte, name, text string) ([]byte, error) {
	from, to, err := find(doc, name)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, "%s\n%s%s", doc[:from], text, doc[to:]), nil
}

// Text returns the content of the named section.
func Text(doc []byte, name string) (string, error) {
	from, to, err := find(doc, name)
	return string(doc[from:to]), err
}

// Has reports whether a document contains the named section.
func Has(doc []byte, name string) bool { return bytes.Contains(doc, []byte("<!-- "+name+":begin -->")) }

// find returns the byte range of the named section, excluding its markers.
func find(doc []byte, name string) (from, to int, err error) {
	begin, end := "<!-- "+name+":begin -->", "<!-- "+name+":end -->"
	i, j := bytes.Index(doc, []byte(begin)), bytes.Index(doc, []byte(end))
	if i < 0 || j < i || bytes.Count(doc, []byte(begin)) > 1 || bytes.Count(doc, []byte(end)) > 1 {
		return 0, 0, fmt.Errorf("it must hold %s and, after it, %s, once each", begin, end)
	}
	return i + len(begin), j, nil
}
