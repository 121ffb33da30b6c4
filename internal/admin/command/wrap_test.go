package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/testing/savedas"
)

func wrapped(t *testing.T, text string, flags ...string) (stdout, stderr string, status int) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "f.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return run(t, "kubectl-sidestep", nil, append([]string{"wrap", file}, flags...)...)
}

func TestWrapKeepsTheTextOfAWorkflow(t *testing.T) {
	t.Parallel()
	const (
		broker = "apiVersion: eventing.knative.dev/v1\nkind: Broker\nmetadata: {name: news}\n"
		file   = "  # an order\n\ndocument: {namespace: shop, name: Order}  \nschedule: {on: {any: []}}\ndo:\n- a:\n    set:\n      x: |\n        ---\n        \ty\n"
		json   = `{"document": {"namespace": "shop", "name": "order", "title": "a\/b \\u \ud83d\ude00"}}` + "\n"
	)
	for _, c := range []struct{ text, flag, namespace, definition string }{
		{file, "", "shop", file},
		{savedas.PowerShell(file), "", "shop", file},
		{json, "", "shop", json},
		{"\ufeff" + strings.ReplaceAll("---\n"+file+"--- # the end", "\n", "\r\n"), "-n=test", "test", file},
		{broker + "---\n" + file, "", "shop", file},
	} {
		out, notes, status := wrapped(t, c.text, strings.Fields(c.flag)...)
		if strings.HasPrefix(c.text, broker) != strings.HasPrefix(out, "---\n"+broker) {
			t.Errorf("the Broker is not as it was:\n%s", out)
		}
		var o struct {
			Kind     string
			Metadata struct{ Namespace, Name string }
			Spec     struct{ Definition string }
		}
		err := yaml.Unmarshal([]byte(strings.TrimPrefix(out, "---\n"+broker)), &o)
		if err != nil || status != 0 || o.Kind != "SidestepWorkflow" || o.Metadata.Name != "order" || o.Metadata.Namespace != c.namespace ||
			o.Spec.Definition != c.definition {
			t.Errorf("%q: status %d, %v, %s\n%s", c.text, status, err, notes, out)
		}
	}
}

func TestWrapPrintsNothingOfABadFile(t *testing.T) {
	t.Parallel()
	const good = "document: {namespace: shop, name: order}\n---\n"
	for text, want := range map[string]string{
		good + "do: [": "document 2: yaml:", good + "do: []": "document.name", "kind: Broker": "has no workflow", "": "has no workflow",
	} {
		if out, notes, status := wrapped(t, text); out != "" || status != exitUsage || !strings.Contains(strings.Join(strings.Fields(notes), " "), want) {
			t.Errorf("%q: status %d, %q, %q; want %q", text, status, out, notes, want)
		}
	}
}

func TestWrapOverridesEnvAndKeepsFluxOut(t *testing.T) {
	t.Parallel()
	const file = "document: {namespace: shop, name: order, metadata: {sidestep.dev/env: {A: 1, B: 2}}}\n"
	var o struct {
		Metadata struct{ Annotations map[string]string }
		Spec     struct{ Env map[string]any }
	}
	out, _, _ := wrapped(t, file, "--env", "A=7")
	if err := yaml.Unmarshal([]byte(out), &o); err != nil || len(o.Spec.Env) != 1 || o.Spec.Env["A"] != "7" ||
		o.Metadata.Annotations["kustomize.toolkit.fluxcd.io/substitute"] != "disabled" {
		t.Errorf("%v:\n%s", err, out)
	}
	if out, notes, status := wrapped(t, file, "--env", "C=7"); out != "" || status != exitUsage || !strings.Contains(notes, "no workflow declares C") {
		t.Errorf("status %d, %q, %q", status, out, notes)
	}
}
