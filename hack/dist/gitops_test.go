package main

import (
	"os"
	"strings"
	"testing"

	lua "github.com/yuin/gopher-lua"
	"sigs.k8s.io/yaml"
)

// The test runs the script as Argo CD does: in the same Lua interpreter, without most standard libraries.
func TestTheHealthCheckForArgoCDFollowsReady(t *testing.T) {
	page, err := os.ReadFile("../../docs/start/installing.md")
	if err != nil {
		t.Fatal(err)
	}
	_, block, _ := strings.Cut(string(page), "```yaml\n")
	block, _, _ = strings.Cut(block, "```")
	var config struct{ Data map[string]string }
	if err := yaml.Unmarshal([]byte(block), &config); err != nil {
		t.Fatal(err)
	}
	script := config.Data["resource.customizations.health.messaging.sidestep.dev_SidestepChannel"]
	for _, kind := range []string{
		"messaging.sidestep.dev_SidestepWorkflow", "messaging.sidestep.dev_SidestepSource", "messaging.sidestep.dev_SidestepSink",
		"eventing.knative.dev_Broker", "eventing.knative.dev_Trigger", "flows.knative.dev_Sequence", "flows.knative.dev_Parallel",
	} {
		if config.Data["resource.customizations.health."+kind] != script {
			t.Errorf("%s does not have the health check", kind)
		}
	}
	for status, want := range map[string]string{
		`nil`:                      "Progressing: not Ready yet",
		`{observedGeneration = 2}`: "Progressing: not Ready yet",
		`{observedGeneration = 1, conditions = {{type = "Ready", status = "True"}}}`:                                           "Progressing: not Ready yet",
		`{observedGeneration = 2, conditions = {{type = "Ready", status = "Unknown"}}}`:                                        "Progressing: not Ready yet",
		`{observedGeneration = 2, conditions = {{type = "Ready", status = "False", message = "no backend"}}}`:                  "Degraded: no backend",
		`{observedGeneration = 2, conditions = {{type = "Ready", status = "True"}, {type = "WithinQuota", status = "False"}}}`: "Healthy: ",
	} {
		vm := lua.NewState(lua.Options{SkipOpenLibs: true})
		t.Cleanup(vm.Close)
		lua.OpenBase(vm)
		if err := vm.DoString("obj = {metadata = {generation = 2}, status = " + status + "}\n" + script); err != nil {
			t.Fatalf("status %s: %v", status, err)
		}
		health := vm.Get(-1)
		if got := vm.GetField(health, "status").String() + ": " + vm.GetField(health, "message").String(); got != want {
			t.Errorf("status %s: got %q, want %q", status, got, want)
		}
	}
}
