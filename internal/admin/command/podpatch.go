package command

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// patch returns the change that puts the advised steps into one pod.
func (a *app) patch(ctx context.Context, f *Fleet, one *advice) (string, error) {
	if f.Together == nil {
		return localPod(one)
	}
	services := make([]string, len(one.steps))
	for i, s := range one.steps {
		u, err := url.Parse(s.Destination)
		if err != nil {
			return "", err
		}
		host := strings.Split(u.Hostname(), ".")
		if len(host) < 3 || host[2] != "svc" {
			return "", fmt.Errorf("%s is no Service of the cluster", one.Steps[i])
		}
		services[i] = host[1] + "/" + host[0]
	}
	return f.Together(ctx, services)
}

// sidecarAddress is the suggested listen address for the sidecar of a LocalPod.
const sidecarAddress = "127.0.0.1:9300"

// localPod returns instructions and a LocalPod manifest that put local steps behind one sidecar.
func localPod(one *advice) (string, error) {
	namespace, name, _ := strings.Cut(one.Flow, "/")
	var steps strings.Builder
	var ports []string
	for i, s := range one.steps {
		u, err := url.Parse(s.Destination)
		if err != nil {
			return "", err
		}
		service, _, _ := strings.Cut(s.Name, "/")
		ip := net.ParseIP(u.Hostname())
		switch {
		case service == "":
			return "", fmt.Errorf("%s is given by its address: declare a Service for it, and have the flow refer to that", one.Steps[i])
		case u.Port() == "" || u.Hostname() != "localhost" && (ip == nil || !ip.IsLoopback()):
			return "", fmt.Errorf("%s is not on this machine", one.Steps[i])
		}
		ports = append(ports, u.Port())
		fmt.Fprintf(&steps, "  - {service: %s, port: %s}\n", service, u.Port())
	}
	return fmt.Sprintf(`# Run this beside the steps:
#   sidecar --listen %s --allow %s --trust-keys slip.pem.pub --await-keys
# Add this to the files, and restart "dispatcher standalone" in the same folder
# with --slip-key slip.pem, which makes the key:
---
apiVersion: sidestep.dev/v1alpha1
kind: LocalPod
metadata: {name: %s, namespace: %s}
spec:
  sidecar: http://%[1]s
  steps:
%[5]s`, sidecarAddress, strings.Join(ports, ","), name, namespace, steps.String()), nil
}
