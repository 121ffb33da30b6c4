package livetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// dryRun wraps kubectl so that the API server validates each change without applying it. It skips commands that need a running
// pod or a bound volume. It also skips listing channels, because channels left by other tests may vanish at any time.
const dryRun = `kubectl() {
	case " $* " in
	*" rollout "* | *" get pvc "* | *" wait "* | *" exec "* | *pod-monitor.yaml* | *" get sidestepchannels "*) ;;
	*" create -f sidestep-state.yaml "*) command kubectl "$@" --dry-run=client ;; # here its objects exist
	*" get "*) command kubectl "$@" ;;
	*) command kubectl "$@" --dry-run=server ;;
	esac
}
`

// wrappedOrder is the output of the tutorial's "sidestep wrap --env" command.
const wrappedOrder = `---
apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepWorkflow
metadata:
  name: "order"
  namespace: "shop"
  annotations: {kustomize.toolkit.fluxcd.io/substitute: disabled}
spec:
  env:
    "SHOP": "http://shop.shop.svc.cluster.local"
  definition: |2
    document: {dsl: '1.0.3', namespace: shop, name: order, version: '1.0.0', metadata: {sidestep.dev/env: {SHOP: a}}}
    do: [a: {set: '${ $env.SHOP }'}]
`

// notInstalled matches examples that cannot be applied here: kinds that this API server lacks, and workflow files.
var notInstalled = regexp.MustCompile(`(?m)LocalPod|Parallel|serving\.knative|^document:`)

// The API server accepts the manual's kubectl commands and example objects. The test ends by deleting the CRD, so its file name
// must sort last.
func TestTheAPIServerAcceptsTheManualsExamples(t *testing.T) {
	in := fromFile(t, same)
	defer in.uninstall()
	apply(t, t.Context(), in.client, filepath.Join(knative(t), "config/core/resources/sequence.yaml"))
	in.kubectl("", "wait", "--for=condition=Established", "crd/sequences.flows.knative.dev")
	in.kubectl("{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Namespace, metadata: {name: shop}},"+
		"{apiVersion: v1, kind: Namespace, metadata: {name: monitoring}}]}", "apply", "-f", "-")

	dir := t.TempDir()
	if err := firstError(os.Mkdir(filepath.Join(dir, "dist"), 0o700), os.Mkdir(filepath.Join(dir, "deploy"), 0o700),
		os.WriteFile(filepath.Join(dir, "deploy", "order.yaml"), []byte(wrappedOrder), 0o600),
		os.WriteFile(filepath.Join(dir, "dist", "sidestep-v0.1.0.yaml"), []byte(in.file), 0o600),
		os.WriteFile(filepath.Join(dir, "older.yaml"), []byte(in.file), 0o600)); err != nil {
		t.Fatal(err)
	}
	pages, _ := filepath.Glob("../../docs/*/*.md")
	tried := 0
	for _, path := range append(pages, "../../README.md") {
		if name := filepath.Base(path); name == "first-sequence.md" || name == "moving.md" {
			continue // its commands need running pods, so kube/e2etest runs them
		}
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile("(?ms)^```(sh|yaml)\n(.*?)^```$").FindAllStringSubmatch(string(page), -1) {
			script := m[2]
			switch {
			case m[1] == "sh" && strings.HasPrefix(script, "kubectl "):
			case m[1] == "yaml" && strings.Contains(script, "apiVersion:") && !notInstalled.MatchString(script):
				script = "kubectl apply --validate=strict -f - <<'END'\n" + script + "END\n"
			default:
				continue
			}
			tried++
			cmd := exec.CommandContext(t.Context(), "bash", "-e", "-o", "pipefail", "-c", dryRun+script)
			cmd.Dir = dir
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s:\n%s\n%v\n%s", path, m[2], err, out)
			}
		}
	}
	if tried < 15 {
		t.Errorf("only %d examples were found", tried)
	}
}
