package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// together is a flow whose steps share a pod.
const together = `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: scan, namespace: archive}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {shortCircuit: Colocated}}
  steps:
    - ref: {apiVersion: v1, kind: Service, name: crop}
    - ref: {apiVersion: v1, kind: Service, name: read}
    - ref: {apiVersion: v1, kind: Service, name: index}
`

// addPod starts more steps with a sidecar, and adds a flow that runs in that simulated pod.
func (s *stage) addPod(ctx context.Context, sidecar string) error {
	services, ports, steps := "", []string{}, []string{}
	for _, name := range []string{"crop", "read", "index"} {
		l, err := s.serve("/" + name)
		if err != nil {
			return err
		}
		_, port, err := net.SplitHostPort(l.Addr().String())
		if err != nil {
			return err
		}
		services += fmt.Sprintf(`---
apiVersion: v1
kind: Service
metadata: {name: %s, namespace: archive, annotations: {sidestep.dev/address: "http://%s"}}
spec: {ports: [{port: 80}]}
`, name, l.Addr())
		ports, steps = append(ports, port), append(steps, fmt.Sprintf("{service: %s, port: %s}", name, port))
	}
	s.sidecar = exec.CommandContext(ctx, sidecar, "--listen", "127.0.0.1:0", "--allow", strings.Join(ports, ","), "--trust-keys", s.slipKey()+".pub")
	out, err := s.sidecar.StdoutPipe()
	if err != nil {
		return err
	}
	if err := s.sidecar.Start(); err != nil {
		s.sidecar = nil
		return err
	}
	address, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		return fmt.Errorf("the sidecar did not start: %w", err)
	}
	file, err := os.OpenFile(s.flowsFile(), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, `%s%s---
apiVersion: sidestep.dev/v1alpha1
kind: LocalPod
metadata: {name: scanner-0, namespace: archive}
spec: {sidecar: %s, steps: [%s]}
`, together, services, strings.TrimSpace(address), strings.Join(steps, ", "))
	return errors.Join(err, file.Close())
}

func (s *stage) slipKey() string   { return filepath.Join(s.folder, "slip.pem") }
func (s *stage) flowsFile() string { return filepath.Join(s.folder, "flows.yaml") }
