package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const root = "../.."

// page returns the text of a documentation page. path is relative to the repository root.
func page(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// blocks returns a page's fenced code blocks in the given language.
func blocks(t testing.TB, path, language string) []string {
	t.Helper()
	var found []string
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```").FindAllStringSubmatch(page(t, path), -1) {
		found = append(found, m[1])
	}
	if len(found) == 0 {
		t.Fatalf("%s has no block of %s", path, language)
	}
	return found
}

// saved writes the first YAML block of a documentation page to a new folder, and returns the folder.
func saved(t *testing.T, path string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "greet.yaml"), []byte(blocks(t, path, "yaml")[0]), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// block returns a page's first code block that is in the given language and contains the given text.
func block(t *testing.T, path, language, text string) string {
	t.Helper()
	for _, b := range blocks(t, path, language) {
		if strings.Contains(b, text) {
			return b
		}
	}
	t.Fatalf("%s has no block of %s with %q", path, language, text)
	return ""
}

func TestDocumentedFilesCanBeUsed(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"README.md", "docs/flows/sequences.md", "docs/start/standalone.md", "docs/flows/brokers.md", "docs/reference/settings.md"} {
		if _, err := manifest.Load([]string{saved(t, path)}); err != nil {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// The settings shown in the docs must have the same effect as no settings at all.
func TestDocumentedSettingsAreTheDefaults(t *testing.T) {
	t.Parallel()
	flow := saved(t, "README.md")
	table := func(paths ...string) (string, manifest.Config) {
		t.Helper()
		set, err := manifest.Load(paths)
		if err != nil {
			t.Fatal(err)
		}
		made, _, err := set.Table(manifest.TableOptions{
			BaseURL: "http://127.0.0.1:8080", UID: func(kind, namespace, name string) string { return kind + namespace + name },
		})
		if err != nil {
			t.Fatal(err)
		}
		text, err := json.Marshal(made)
		if err != nil {
			t.Fatal(err)
		}
		return string(text), set.Config
	}
	shown, said := table(flow, saved(t, "docs/reference/settings.md"))
	plain, defaults := table(flow)
	if shown != plain {
		t.Errorf("with docs/reference/settings.md the flow is\n%s\nwithout it\n%s", shown, plain)
	}
	if said.Backend != defaults.Backend || said.Dispatch.DrainOnDelete != defaults.Dispatch.DrainOnDelete ||
		said.Dispatch.Routing != defaults.Dispatch.Routing || said.ClaimCheck.TTL != defaults.ClaimCheck.TTL ||
		said.ClaimCheck.LinkTTL != defaults.ClaimCheck.LinkTTL {
		t.Errorf("docs/reference/settings.md shows\n%+v\nthe defaults are\n%+v", said, defaults)
	}
}

// pages returns the paths of all documentation pages, relative to the repository root.
func pages(t *testing.T) []string {
	t.Helper()
	all := []string{"README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md"}
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md", "config/*.md", "hack/*/*.md"} {
		found, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil || len(found) == 0 {
			t.Fatalf("%s: found %v, %v", pattern, found, err)
		}
		for _, f := range found {
			path, err := filepath.Rel(root, f)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, path)
		}
	}
	return all
}

func TestDocumentedTargetsExist(t *testing.T) {
	t.Parallel()
	makefile := page(t, "Makefile")
	for _, path := range pages(t) {
		for _, m := range regexp.MustCompile("(?m)(?:^|`)make ([a-z0-9-]+)").FindAllStringSubmatch(page(t, path), -1) {
			if !regexp.MustCompile(`(?m)^` + m[1] + `:`).MatchString(makefile) {
				t.Errorf("%s speaks of make %s, which is no target", path, m[1])
			}
		}
	}
}

// Every link must point to an existing file, and its fragment to an existing heading.
func TestDocumentedLinksLeadSomewhere(t *testing.T) {
	t.Parallel()
	for _, path := range pages(t) {
		for _, m := range regexp.MustCompile(`\]\(([^)#\s]*)(#[^)\s]+)?\)`).FindAllStringSubmatch(page(t, path), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			target := path
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(path), m[1])
			}
			if _, err := os.Stat(filepath.Join(root, target)); err != nil {
				t.Errorf("%s links to %s: %v", path, m[1], err)
				continue
			}
			if m[2] != "" && !anchors(page(t, target))[m[2]] {
				t.Errorf("%s links to %s%s, and there is no such heading", path, m[1], m[2])
			}
		}
	}
}

// anchors returns the link fragments of a page's headings.
func anchors(text string) map[string]bool {
	all := make(map[string]bool)
	for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(text, -1) {
		plain := regexp.MustCompile("[^a-z0-9 _-]").ReplaceAllString(strings.ToLower(m[1]), "")
		all["#"+strings.ReplaceAll(plain, " ", "-")] = true
	}
	return all
}
