package main

import (
	"io"
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// The Knative Service that docs/speed/pods.md links to must start a sidecar for the steps in its annotation, and have the metadata that
// dispatchers expect.
func TestDocumentedKnativeServiceHasASidecar(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/service.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var s struct {
		Metadata struct {
			Name        string
			Annotations map[string]string
		}
		Spec struct {
			Template struct {
				Spec struct {
					Containers []struct {
						Name         string
						Args         []string
						VolumeMounts []struct {
							Path string `yaml:"mountPath"`
						} `yaml:"volumeMounts"`
					}
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &s); err != nil {
		t.Fatal(err)
	}
	if len(s.Spec.Template.Spec.Containers) != 3 {
		t.Fatalf("got %+v", s)
	}
	o, err := parse(s.Spec.Template.Spec.Containers[0].Args, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if want := "default/" + s.Metadata.Name; o.Pod != want || o.Namespace != "default" {
		t.Errorf("it is %s in %s, want %s in default", o.Pod, o.Namespace, want)
	}
	for _, c := range s.Spec.Template.Spec.Containers { // any step may be passed a file path, so all need the volume
		if last := len(c.VolumeMounts) - 1; o.Claims == "" || last < 0 || c.VolumeMounts[last].Path != o.Claims {
			t.Errorf("%s has %v, and the sidecar keeps large events in %q", c.Name, c.VolumeMounts, o.Claims)
		}
	}
	steps := strings.Split(s.Metadata.Annotations["sidestep.dev/steps"], ",")
	if len(steps) != len(o.Names) || len(steps) != len(o.Allow) {
		t.Errorf("the annotation has %q, the sidecar %v and %v", steps, o.Names, o.Allow)
	}
	for _, step := range steps {
		if err := (&options{}).step(step); err != nil {
			t.Error(err)
		}
		if name, _, _ := strings.Cut(step, "="); o.Names[name] == 0 {
			t.Errorf("the sidecar has no step %s", name)
		}
	}
}
