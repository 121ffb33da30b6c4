package manualtest

import (
	"go/ast"
	"maps"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// settingsUnder returns the keys that a decoder of package manifest reads. It follows nested fields{...} literals and calls of functions.
func settingsUnder(decoder ast.Node, prefix string) names {
	const file = "sequence/manifest/config.go"
	found := names{}
	ast.Inspect(decoder, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if identifier(n.Fun) == "eachField" {
				maps.Copy(found, settingsUnder(n.Args[0], prefix+"NAME."))
				return false
			}
			if name, ok := n.Fun.(*ast.Ident); ok {
				if f := product().functions["manifest."+name.Name]; f != nil && f != decoder {
					maps.Copy(found, settingsUnder(f, prefix))
				}
			}
		case *ast.CompositeLit:
			if identifier(n.Type) != "fields" {
				return true
			}
			for _, e := range n.Elts {
				pair := e.(*ast.KeyValueExpr)
				if call, ok := pair.Value.(*ast.CallExpr); ok && identifier(call.Fun) == "unavailable" || identifier(pair.Value) == "ignored" {
					continue
				}
				key := prefix + text(file, pair.Key)
				inner := settingsUnder(pair.Value, key+".")
				if maps.Copy(found, inner); len(inner) == 0 {
					found[key] = file
				}
			}
			return false
		}
		return true
	})
	return found
}

func TestSettings(t *testing.T) {
	compare(t, settingsUnder(product().functions["manifest.decodeConfig"], "").matching(`^data\.(.*)`), listed("settings.md", 0, "Keys"))
}

// A test in cmd/dispatcher holds the page's example to the code's defaults. This test holds the tables to the example.
func TestDefaultsAreThoseOfTheExample(t *testing.T) {
	_, block, _ := strings.Cut(read("docs/reference/settings.md"), "```yaml\n")
	block, _, _ = strings.Cut(block, "```")
	var example struct{ Data map[string]string }
	if err := yaml.Unmarshal([]byte(block), &example); err != nil || len(example.Data) == 0 {
		t.Fatalf("%v in the example:\n%s", err, block)
	}
	for _, row := range rows("settings.md", "Keys") {
		keys, defaults := spans(row[0]), spans(row[1])
		for i, key := range keys[:min(len(keys), len(defaults))] {
			section, name, nested := strings.Cut(key, ".")
			shown := example.Data[section]
			if nested {
				var values map[string]yaml.Node
				if err := yaml.Unmarshal([]byte(shown), &values); err != nil {
					t.Fatal(section, err)
				}
				shown = values[name].Value
			}
			if shown != "" && shown != defaults[i] {
				t.Errorf("%s is %s in the example, and %s in the table", key, shown, defaults[i])
			}
		}
	}
}

func TestFlagsOfStandalone(t *testing.T) {
	code, defines := names{}, regexp.MustCompile(`^(String|Bool|Int|Int64|Duration|Func|\w*Var)$`)
	each(`^internal/standalone/cli/(standalone|flags)\.go`, func(file string, call *ast.CallExpr) {
		if defines.MatchString(identifier(call.Fun)) && len(call.Args) >= 3 {
			name := call.Args[0]
			if strings.HasSuffix(identifier(call.Fun), "Var") {
				name = call.Args[1]
			}
			code[text(file, name)] = file
		}
	})
	compare(t, code, listed("settings.md", 0, "Flags").matching(`^-+(.*)`))
}
