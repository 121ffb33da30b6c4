package command

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/sequence"
)

// patch returns the configuration change that moves the steps of a recommendation into one pod.
func (a *app) patch(ctx context.Context, f *Fleet, one *advice) (string, error) {
	var steps []adminapi.Step
	for _, s := range one.steps {
		steps = append(steps, s.Step)
	}
	c, err := colocationOf(steps, nil)
	if err != nil {
		return "", err
	}
	defer a.printNotes(c)
	if f.Together == nil {
		_, c.Name, _ = strings.Cut(one.Flow, "/")
		err := colocateHere(ctx, f, c)
		return c.Objects, err
	}
	var services []string
	for _, s := range c.Steps {
		host := strings.Split(s.URL.Hostname(), ".")
		if len(host) < 3 || host[2] != "svc" {
			return "", fmt.Errorf("%s is no Service of the cluster", s.Name)
		}
		services = append(services, host[1]+"/"+host[0])
	}
	if len(services) < 2 {
		return "", ErrTooFewSteps
	}
	return f.Together(ctx, services)
}

// printNotes prints a colocation's remarks for the user.
func (a *app) printNotes(c *Colocation) {
	for _, note := range c.Notes {
		a.notes.Printf("%s\n", fit(terminal.Lines(note), a.notes.Width))
	}
}

// sidecarAddress is the sidecar's listen address in the LocalPod manifests that we print.
const sidecarAddress = "127.0.0.1:9300"

// yamlName quotes an object's name if YAML would not read it as text, as with no and 123.
func yamlName(name any) string {
	text, _ := yaml.Marshal(fmt.Sprint(name)) // a string cannot fail
	return strings.TrimSpace(string(text))
}

func isHere(u *url.URL) bool {
	return u.Port() != "" && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

// colocateHere implements Fleet.Colocate outside Kubernetes. It generates a LocalPod manifest, which puts local processes behind one
// sidecar without changing their ports. It also generates a Service for each step that has none.
func colocateHere(ctx context.Context, f *Fleet, c *Colocation) error {
	objects, err := one(f, func(d Dispatcher) ([]map[string]any, error) { return d.Objects(ctx) })
	if err != nil {
		return err
	}
	names, apart := make(map[string]any), make(map[string]string) // both keyed by the host of a step's address
	owners := make(map[string]any)                                // like names, for all namespaces
	for _, o := range objects {
		meta, _ := o["metadata"].(map[string]any)
		said, _ := meta["annotations"].(map[string]any)
		first, _, several := strings.Cut(fmt.Sprint(said["sidestep.dev/address"]), ",")
		u, err := url.Parse(strings.TrimSpace(first))
		if err != nil {
			continue
		}
		if other := owners[u.Host]; other != nil { // a dispatcher finds a step's pod by the host, so it uses no pod for this host
			apart[u.Host] = fmt.Sprintf("the Services %s and %s have the same address; keep one, and tell its steps apart by uri", other, meta["name"])
		}
		if owners[u.Host] = meta["name"]; cmp.Or[any](meta["namespace"], "default") == c.Namespace {
			names[u.Host] = meta["name"]
			if said[sequence.ColocateAnnotation] == "false" {
				apart[u.Host] = `it has the annotation sidestep.dev/colocate: "false"`
			} else if several {
				apart[u.Host] = "it has several addresses, and each needs a LocalPod of its own"
			}
		}
	}
	var ports []string
	var steps, services strings.Builder
	left := len(c.Steps)
	for _, s := range c.Steps {
		switch host, port := s.URL.Host, s.URL.Port(); {
		case apart[host] != "":
			left--
			c.LeaveOut(s.Name, apart[host])
		case !isHere(s.URL) || s.URL.Scheme != "http":
			left--
			c.LeaveOut(s.Name, "it takes no plain HTTP on this machine")
		case !slices.Contains(ports, port):
			if own := c.Name + "-" + port; names[host] == nil || names[host] == own {
				names[host] = own
				fmt.Fprintf(&services, "---\napiVersion: v1\nkind: Service\nmetadata: {name: %s, namespace: %s, annotations: {sidestep.dev/address: %q}}\n",
					yamlName(own), yamlName(c.Namespace), "http://"+host)
			}
			ports = append(ports, port)
			fmt.Fprintf(&steps, "  - {service: %s, port: %s}\n", yamlName(names[host]), port)
		}
	}
	if left < 2 {
		return ErrTooFewSteps
	}
	c.Objects = terminal.Lines(fmt.Sprintf(localPod, sidecarAddress, strings.Join(ports, ","), yamlName(c.Name), yamlName(c.Namespace), &steps) + services.String())
	return nil
}

// localPod is the format of a LocalPod manifest, headed by the command line that starts its sidecar.
const localPod = `# Run this beside the steps:
#   sidecar --listen %s --allow %s --claims "$(mktemp -d)" --trust-keys slip.pem.pub --await-keys
# Add this to the files, and restart "dispatcher standalone" in the same folder
# with --slip-key slip.pem, which makes the key:
---
apiVersion: sidestep.dev/v1alpha1
kind: LocalPod
metadata: {name: %s, namespace: %s}
spec:
  sidecar: http://%[1]s
  steps:
%[5]s`
