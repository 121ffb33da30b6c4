package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Helm 4 uses server-side apply, and refuses to change a field that another program has written. This test runs the manual's
// commands with the real Helm and API server, and checks that upgrades still work after each.
func TestHelm4CanFollowTheManual(t *testing.T) {
	if os.Getenv("SIDESTEP_CLUSTER") == "" {
		t.Skip(`needs an empty API server and Helm 4: run "make test-helm"`)
	}
	_, r, _ := charted(t)
	if err := r.install(t.Context(), digests()); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.Symlink(r.out, filepath.Join(dir, "dist")); err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "HOME="+dir)
	sh := func(line string) string { t.Helper(); return command(t, dir, env, "bash", "-ec", line) }
	documented := func(page, pattern string) string {
		t.Helper()
		text, err := os.ReadFile("../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		line := regexp.MustCompile("(?m)^" + pattern + ".*$").FindString(strings.ReplaceAll(string(text), "\\\n", ""))
		if line == "" {
			t.Fatalf("%s has no command %s", page, pattern)
		}
		return line
	}
	if version := sh("helm version --short"); !strings.HasPrefix(version, "v4.") {
		t.Fatalf("Helm is %s, want 4", version)
	}
	const kubectl = "kubectl -n knative-eventing "
	want := func(object, path, text string) {
		t.Helper()
		if got := sh(kubectl + "get " + object + " -o jsonpath='{" + path + "}'"); !strings.Contains(got, text) {
			t.Errorf("%s has %s: %s, want %s", object, path, got, text)
		}
	}
	if err := exec.CommandContext(t.Context(), "kubectl", "get", "namespace", "knative-eventing").Run(); err == nil {
		t.Fatal("the cluster has a namespace knative-eventing: want an empty API server")
	}
	sh("kubectl create namespace knative-eventing")
	for name, install := range map[string][]string{
		"the chart":     {documented("start/installing.md", "helm install .*knative-eventing$")},
		"from the file": {documented("start/installing.md", "kubectl apply -f dist/"), documented("start/installing.md", "helm install .*--take-ownership")},
	} {
		t.Log("install", name)
		sh(install[0])
		// Simulate the controller's writes to the chart's objects.
		sh(kubectl + `patch secret sidestep-signing --field-manager=controller -p '{"stringData": {"key": "k"}}'`)
		sh(kubectl + `patch configmap sidestep-state --field-manager=controller -p '{"data": {"config": "c"}}'`)
		sh(kubectl + "scale deployment sidestep-dispatcher --replicas=5")
		sh(strings.Join(install[1:], "\n"))

		sh(documented("administration/capacity.md", "helm upgrade "))
		want("configmap/config-sidestep", ".data.dispatchers", "{min: 3, max: 20}")
		upgrade := documented("administration/upgrading.md", "helm upgrade ")
		sh(upgrade + " --set images.tag=newer")
		want("deployment/sidestep-dispatcher", ".spec.template.spec.containers[0].image", ":newer")
		want("configmap/config-sidestep", ".data.dispatchers", "{min: 3, max: 20}")

		sh(kubectl + `patch configmap config-sidestep -p '{"data": {"dispatchers": "{max: 4}"}}'`)
		sh(upgrade + " --set images.tag=newest")
		want("deployment/sidestep-dispatcher", ".spec.template.spec.containers[0].image", ":newest")
		want("deployment/sidestep-dispatcher", ".spec.replicas", "5")
		want("secret/sidestep-signing", ".data.key", "aw==")
		want("configmap/sidestep-state", ".data.config", "c")

		refused := func(line, why string) {
			t.Helper()
			if got := sh("! " + line + " 2>&1"); !strings.Contains(got, why) {
				t.Errorf("%s says %s, want %s", line, got, why)
			}
		}
		larger := documented("administration/storage.md", "helm .*store.size")
		refused(upgrade+" --set store.replicas=3", "--replicas=0")
		sh(documented("administration/storage.md", "kubectl .*--replicas=0"))
		sh(documented("administration/storage.md", "helm .*store.replicas=3"))
		sh(upgrade + " --set store.replicas=3,store.size=10240Mi") // the API server normalizes this size to 10Gi
		refused(upgrade+" --set store.replicas=1", "has 3 members")
		refused(upgrade+" --set history.storageClass=fast", "history.storageClass is")
		refused(larger, "--cascade=orphan")
		sh(documented("administration/storage.md", "kubectl .*--cascade=orphan"))
		sh(larger)
		want("statefulset/sidestep-store", ".spec.volumeClaimTemplates[0].spec.resources.requests.storage", "50Gi")
		sh("helm uninstall sidestep --namespace knative-eventing --wait")
		sh(kubectl + "delete pvc --all") // delete them, as leftover PVCs would make the chart refuse the next scale-up
	}
}
