package main

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"go.yaml.in/yaml/v3"
)

// The ports that the manifest declares to Prometheus and Istio must match the controller's real ports.
func TestPrometheusAndIstioFindThePorts(t *testing.T) {
	t.Parallel()
	f, err := os.Open(filepath.Join("..", "..", "config", "500-controller.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var deployment struct {
		Spec struct {
			Template struct {
				Metadata struct {
					Annotations map[string]string `yaml:"annotations"`
				} `yaml:"metadata"`
				Spec struct {
					Containers []struct {
						Ports []struct {
							Name   string `yaml:"name"`
							Number int    `yaml:"containerPort"`
						} `yaml:"ports"`
					} `yaml:"containers"`
				} `yaml:"spec"`
			} `yaml:"template"`
		} `yaml:"spec"`
	}
	if err := yaml.NewDecoder(f).Decode(&deployment); err != nil { // the Deployment is the file's first object
		t.Fatal(err)
	}
	ports := make(map[string]string)
	for _, p := range deployment.Spec.Template.Spec.Containers[0].Ports {
		ports[p.Name] = strconv.Itoa(p.Number)
	}
	for name, want := range map[string]string{
		"prometheus.io/scrape":                         "true",
		"prometheus.io/port":                           ports["metrics"],
		"prometheus.io/path":                           "/metrics",
		"traffic.sidecar.istio.io/excludeInboundPorts": ports["metrics"] + "," + ports["webhook"],
	} {
		if got := deployment.Spec.Template.Metadata.Annotations[name]; got != want {
			t.Errorf("annotation %s is %q, want %q", name, got, want)
		}
	}
}
