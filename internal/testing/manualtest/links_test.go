package manualtest

import (
	"io/fs"
	"path"
	"regexp"
	"strings"
	"testing"
)

const userPages = `^docs/(start|steps|flows|speed|workflows|repair|administration|reference)/.*\.md$`

// linksOf returns the files that a page links to.
func linksOf(page string) names {
	found := names{}
	for _, m := range regexp.MustCompile(`(?:\]\(|\]: |href=")([^)#"\s]+)`).FindAllStringSubmatch(read(page), -1) {
		found[path.Join(path.Dir(page), m[1])] = page
	}
	return found
}

func TestUsersNeedNoDesignPage(t *testing.T) {
	for _, page := range files(userPages) {
		for target := range linksOf(page).matching(`^(docs/design\b.*)`) {
			t.Errorf("%s links to %s: put what users need on a page of the manual", page, target)
		}
	}
}

func TestTheIndexHasEveryPage(t *testing.T) {
	pages := names{}
	for _, page := range files(userPages) {
		pages[page] = "the manual"
	}
	requireIn(t, "docs/README.md", linksOf("docs/README.md"), pages)
}

func hasAnchor(page, anchor string) bool {
	punctuation := regexp.MustCompile(`[^a-z0-9 _-]`)
	for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(page, -1) {
		if strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return strings.Contains(page, `<a id="`+anchor+`">`)
}

// Messages, alerts and comments send their readers to pages of the manual.
func TestPagesThatTheCodeNamesExist(t *testing.T) {
	mention := regexp.MustCompile(`(docs/[a-z0-9/-]+\.(?:md|png|svg))(?:#([a-z0-9_-]+))?`)
	for _, file := range files(`\.(go|ya?ml|json|js|html|tpl|txt|py|sh)$|^Makefile$|^hack/[^./]+$`) {
		for _, m := range mention.FindAllStringSubmatch(read(file), -1) {
			if page, err := fs.ReadFile(repository, m[1]); err != nil || m[2] != "" && !hasAnchor(string(page), m[2]) {
				t.Errorf("%s names %s, which does not exist", file, m[0])
			}
		}
	}
}
