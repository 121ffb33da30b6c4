package manualtest

import (
	"go/ast"
	"maps"
	"strings"
	"testing"
)

func TestRoutes(t *testing.T) {
	compare(t, literals("^internal/admin/adminapi/").matching(`^/api/v1/([a-z/-]*[a-z])$`), listed("http.md", 0, "Routes").matching(`(\S+)$`))
}

// declared returns the strings in the constants and variables whose names contain a word.
func declared(word string) names {
	found := names{}
	each(".", func(file string, v *ast.ValueSpec) {
		for i, value := range v.Values {
			if strings.Contains(v.Names[i].Name, word) {
				for n := range ast.Preorder(value) {
					if literal, ok := n.(*ast.BasicLit); ok {
						found[text(file, literal)] = file
					}
				}
			}
		}
	})
	return found
}

// recordHeaders, each after "sidestep-", are stored with records and never sent over HTTP.
const recordHeaders = `ahead cause claim-own claim-shared context context-for delivered entry head-start join-mark join-part key limit
	number once pending-answer record redriven replies-left since steps tried triggers`

func TestHeaders(t *testing.T) {
	const own, userAgent = `^sidestep-([a-z-]+)`, "Sidestep-Wake"
	code := declared("Header")
	maps.Copy(code, allLiterals().matching(`^(Sidestep-[A-Za-z-]+)$`).without(userAgent))
	reference := listed("http.md", 0, "Headers").lowerCase()
	compare(t, code.lowerCase().matching(own).without(recordHeaders), reference.matching(own))
	requireIn(t, "the code", allLiterals().lowerCase(), reference.matching(`^([a-z0-9-]+)`))
}

func TestExtensions(t *testing.T) {
	reference := listed("http.md", 0, "CloudEvent extensions").matching(`^([a-z]+)`)
	requireIn(t, "the reference", reference, declared("Attribute").matching(`^([a-z]+)$`))
	requireIn(t, "the code", allLiterals(), reference)
}

func TestEventTypes(t *testing.T) {
	compare(t, allLiterals().matching(`^(dev\.sidestep\.[a-z.]+)$`), listed("http.md", 0, "Event types"))
}
