package main

import (
	"fmt"
	"strings"
	"testing"
)

// The expected ports and addresses come from the Istio and Linkerd manuals.
func TestTheChartLetsAMeshInOnRequest(t *testing.T) {
	t.Parallel()
	c, _, _ := charted(t)
	found, err := render(t, c, "mesh: {openPorts: true}")
	if err != nil {
		t.Fatal(err)
	}
	for workload, part := range map[string]string{"Deployment": "dispatcher", "StatefulSet": "store"} {
		policy, pod := found["NetworkPolicy sidestep-"+part+"-mesh"], at(found[workload+" sidestep-"+part], "spec", "template")
		if got, want := asJSON(at(policy, "spec", "podSelector", "matchLabels")), asJSON(at(pod, "metadata", "labels")); got != want {
			t.Errorf("%s: the policy selects %s, want %s", part, got, want)
		}
		tunnels, probes := at(policy, "spec", "ingress", 0), at(policy, "spec", "ingress", 1)
		if got := asJSON(at(tunnels, "ports")); got != `[{"port":15008},{"port":4143}]` {
			t.Errorf("%s: the tunnels' ports are %s", part, got)
		}
		if everybody := at(tunnels, "from") == nil; everybody != (part == "dispatcher") {
			t.Errorf("%s: tunnels may come from %s", part, asJSON(at(tunnels, "from")))
		}
		container := at(pod, "spec", "containers", 0)
		probed := fmt.Sprintf(`{"containerPort":%s,"name":%s}`, asJSON(at(probes, "ports", 0, "port")), asJSON(at(container, "livenessProbe", "httpGet", "port")))
		if !strings.Contains(asJSON(at(container, "ports")), probed) || !strings.Contains(asJSON(at(probes, "from")), "169.254.7.127/32") {
			t.Errorf("%s: ambient mode's probes are not let in by %s", part, asJSON(probes))
		}
	}
}

// Linkerd must skip protocol detection on the store's ports. The server speaks first there, so detection would stall for 10 s.
func TestTheStoresPortsAreOpaqueToLinkerd(t *testing.T) {
	t.Parallel()
	c, _, _ := charted(t)
	found, err := render(t, c, "{}")
	if err != nil {
		t.Fatal(err)
	}
	service := found["Service sidestep-store"]
	want := fmt.Sprint(at(service, "spec", "ports", 0, "port"), ",", at(service, "spec", "ports", 1, "port"))
	for kind, o := range map[string]any{"Service": service, "pod": at(found["StatefulSet sidestep-store"], "spec", "template")} {
		if got := at(o, "metadata", "annotations", "config.linkerd.io/opaque-ports"); got != want {
			t.Errorf("the opaque ports of the %s are %v, want %s", kind, got, want)
		}
	}
}

// Istio's label must be added to the pods but not to their selectors, because selectors are immutable.
func TestOneValuePutsAllPodsIntoIstio(t *testing.T) {
	t.Parallel()
	const label = "sidecar.istio.io/inject"
	c, _, _ := charted(t)
	for values, want := range map[string]any{"{}": nil, "mesh: {istio: true}": "true"} {
		found, err := render(t, c, values)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"Deployment sidestep-controller", "Deployment sidestep-dispatcher", "StatefulSet sidestep-store"} {
			spec := at(found[name], "spec")
			if got := at(spec, "template", "metadata", "labels", label); got != want || at(spec, "selector", "matchLabels", label) != nil {
				t.Errorf("%s: %s has the label %v, want %v; its selector is %s", values, name, got, want, asJSON(at(spec, "selector")))
			}
			if got := at(spec, "template", "metadata", "annotations", "sidecar.istio.io/nativeSidecar"); got != "true" {
				t.Errorf("%s: the proxy of %s may end before the process does", values, name)
			}
		}
	}
}
