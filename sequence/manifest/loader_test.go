package manifest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const envWorkflow = `{document: {dsl: 1.0.3, namespace: shop, name: w, version: 1.0.0, metadata: {sidestep.dev/env: {SHOP: 'http://file.example', BANK: file},
      sidestep.dev/targets: {shop: {uri: '${ $env.SHOP }'}}}}, do: [a: {set: $env}]}`

func TestEnvOfAnObjectOverridesItsDefinition(t *testing.T) {
	t.Parallel()
	w, err := Loader{Env: map[string]string{"SHOP": "http://object.example"}}.ParseWorkflow("shop", "w", envWorkflow)
	if err != nil || w.Targets["shop"].URI != "http://object.example" || strings.Contains(w.Definition, "file.example") {
		t.Errorf("got %+v, %v", w, err)
	}
	_, err = Loader{Env: map[string]string{"SHOPS": ""}}.ParseWorkflow("shop", "w", envWorkflow)
	if err == nil || !strings.Contains(err.Error(), "spec.env") || !strings.Contains(err.Error(), "did you mean SHOP?") {
		t.Errorf("a misspelt name: %v", err)
	}
}

func TestEnvOfALoaderWinsInAFolderWithTestsAndSchemas(t *testing.T) {
	t.Parallel()
	const object = "apiVersion: messaging.sidestep.dev/v1alpha1\nkind: SidestepWorkflow\nmetadata: {name: w}\nspec:\n  definition: |\n    " + envWorkflow
	dir := t.TempDir()
	for name, text := range map[string]string{
		"w.yaml":      object + "\n  env: {SHOP: 'http://object.example', BANK: object}",
		"w.test.yaml": "workflow: w.yaml\ncases: []",
		"schema.json": `{"$schema": "http://json-schema.org/draft-07/schema#"}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	set, err := Loader{Env: map[string]string{"BANK": "flag"}}.Load([]string{dir})
	if err != nil {
		t.Fatal(err)
	}
	if env := set.workflows[0].Env; env["BANK"] != "flag" || env["SHOP"] != "http://object.example" {
		t.Errorf("got %v", env)
	}
	if _, err := Parse("w.yaml", []byte(object+"\n  env: {BANKS: x}")); err == nil || !strings.Contains(err.Error(), "w.yaml:8: spec.env.BANKS") {
		t.Errorf("a misspelt name: %v", err)
	}
}
