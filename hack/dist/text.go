package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// sums is the file of checksums, as sha256sum -c reads it.
const sums = "SHA256SUMS"

func (r *release) checksums() error {
	files, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(r.out, f.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&out, "%x  %s\n", sha256.Sum256(content), f.Name())
	}
	return r.write(sums, out.Bytes())
}

// notes writes the release notes from this version's section of the changelog.
func (r *release) notes() error {
	changes, err := os.ReadFile(filepath.Join(r.root, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	text, err := section(string(changes), strings.TrimPrefix(r.version, "v"))
	if err != nil {
		return err
	}
	// Turn the changelog's relative links into absolute ones.
	links := regexp.MustCompile(`\]\(([^):#]+)(#[^)]*)?\)`)
	text = links.ReplaceAllString(text, "](https://github.com/sidestep-dev/sidestep/blob/"+r.version+"/$1$2)")
	return r.write("release-notes.md", []byte("# Sidestep "+r.version+"\n\n"+text+"\n"))
}

// section returns the changelog's section for a version, or else its Unreleased section.
func section(changes, version string) (string, error) {
	for _, name := range []string{version, "Unreleased"} {
		_, rest, found := strings.Cut(changes, "\n## ["+name+"]")
		if !found {
			continue
		}
		_, rest, _ = strings.Cut(rest, "\n") // skip the rest of the heading, which may have a date
		text, _, _ := strings.Cut(rest, "\n## ")
		if text = strings.TrimSpace(text); text != "" {
			return text, nil
		}
	}
	return "", fmt.Errorf(`CHANGELOG.md says nothing of this release: want a section "## [%s]" or "## [Unreleased]"`, version)
}
