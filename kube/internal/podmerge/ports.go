package podmerge

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
)

const (
	sidecarPort  = 9300
	runtimeLabel = "function.knative.dev/runtime"
)

// runtimePortEnv has the variable that sets the port in each runtime of Knative Functions, in the form of Colocation.PortEnv.
var runtimePortEnv = map[string]string{
	"go": "LISTEN_ADDRESS=0.0.0.0:{port}", "python": "LISTEN_ADDRESS=0.0.0.0:{port}", "node": "FUNC_PORT", "typescript": "FUNC_PORT",
	"quarkus": "QUARKUS_HTTP_PORT", "springboot": "SERVER_PORT", "rust": "PORT",
}

// ownPort matches a port that a container's settings show to be its own: one in a local address, or the value of a well-known option or
// variable. BACKEND_PORT=8080 and http://backend:8080 mean another server, and must not match. NUL separates arguments.
var ownPort = regexp.MustCompile(`(?i)((?:^|[\s\x00=,;"']|//)(?:0\.0\.0\.0|127\.0\.0\.1|localhost|\[::1?\]|[*+])?:|` +
	`(?:^|[\s\x00=])(?:-p|(?:-D|--?)?(?:(?:app|aspnetcore|bind|flask_run|func|http|listen|quarkus|server|uvicorn|web)[-_.]?)*ports?)[=\s\x00])(\d+)\b`)

// assignPorts sets each step's newPort. Of the steps that want the same port, one keeps it: if possible, one that we cannot surely move.
func (c colocation) assignPorts(group []*member) {
	taken := map[int32]bool{sidecarPort: group[0].deployment == nil} // an injected sidecar finds a free port itself
	var unsure, sure []*member
	for _, m := range group {
		for _, p := range m.otherPorts() {
			taken[p] = true
		}
		m.newPort = 0
		m.portEnv = cmp.Or(c.PortEnv[m.service.Name], runtimePortEnv[cmp.Or(m.pod.Labels[runtimeLabel], m.service.Labels[runtimeLabel])])
		if m.portEnv != "" || m.rewriteSettings(m.pod.Spec.Containers[0].DeepCopy()) {
			sure = append(sure, m)
		} else {
			unsure = append(unsure, m)
		}
	}
	for _, m := range slices.Concat(unsure, sure) {
		if !taken[m.oldPort] {
			m.newPort, taken[m.oldPort] = m.oldPort, true
		}
	}
	for i, m := range group {
		if m.newPort != 0 {
			continue
		}
		for m.newPort = int32(9101 + i); taken[m.newPort]; {
			m.newPort++
		}
		taken[m.newPort] = true
		if slices.Contains(sure, m) {
			c.Note("%s moves from port %d to %d.", m.service.Name, m.oldPort, m.newPort)
		} else {
			c.Note("%s moves from port %d to %d, if it obeys the variable PORT. If not, the pods do not become ready: "+
				"add --port-env %[1]s=VARIABLE, or --port-env %[1]s=VARIABLE=:{port} for an address.", m.service.Name, m.oldPort, m.newPort)
		}
	}
}

// rewrite replaces the step's own port in the words of a command line. It reports whether the words show that port, or use PORT.
func (m *member) rewrite(words []string) (shown bool) {
	text := ownPort.ReplaceAllStringFunc(strings.Join(words, "\x00"), func(match string) string {
		if before := strings.TrimRight(match, "0123456789"); match[len(before):] == fmt.Sprint(m.oldPort) {
			shown = true
			return before + fmt.Sprint(m.newPort)
		}
		return match
	})
	copy(words, strings.Split(text, "\x00"))
	return shown || strings.Contains(text, "$(PORT)")
}

// rewriteSettings applies rewrite to a container's command line and variables.
func (m *member) rewriteSettings(c *corev1.Container) (shown bool) {
	line := slices.Concat(c.Command, c.Args)
	shown = m.rewrite(line)
	copy(c.Args, line[copy(c.Command, line):])
	for i, v := range c.Env {
		// Beside SERVER_HOST=db, SERVER_PORT may be the port of that host.
		remote := strings.HasSuffix(v.Name, "_PORT") && slices.ContainsFunc(c.Env, func(host corev1.EnvVar) bool {
			return host.Name == strings.TrimSuffix(v.Name, "PORT")+"HOST" && !slices.Contains([]string{"0.0.0.0", "::"}, host.Value)
		})
		if words := []string{v.Name + "=" + v.Value}; !remote && m.rewrite(words) {
			_, c.Env[i].Value, _ = strings.Cut(words[0], "=")
			shown = true
		}
	}
	return shown
}

// setEnv sets a variable. It comes first, so that other variables can refer to it.
func setEnv(c *corev1.Container, name, value string) {
	c.Env = slices.DeleteFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == name })
	c.Env = slices.Insert(c.Env, 0, corev1.EnvVar{Name: name, Value: value})
}

// movePort makes c, a copy of the step's container, use m.newPort in its settings, ports, probes and lifecycle hooks.
func (m *member) movePort(c *corev1.Container) {
	port, moves := fmt.Sprint(m.newPort), m.newPort != m.oldPort
	m.rewriteSettings(c)
	if name, value, _ := strings.Cut(m.portEnv, "="); moves && name != "" {
		rewritten := slices.ContainsFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == name && strings.HasSuffix(v.Value, ":"+port) })
		if !rewritten { // a rewritten address keeps its host
			setEnv(c, name, strings.ReplaceAll(cmp.Or(value, port), command.PortPlaceholder, port))
		}
	}
	if moves || m.deployment == nil { // Serving now gives PORT only to the sidecar
		setEnv(c, "PORT", port)
	}
	for i, p := range c.Ports {
		if p.ContainerPort == m.oldPort {
			c.Ports[i].ContainerPort = m.newPort
		}
	}
	for _, p := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe, c.StartupProbe} {
		switch {
		case p == nil:
		case p.HTTPGet != nil:
			p.HTTPGet.Port = m.moved(p.HTTPGet.Port)
		case p.TCPSocket != nil:
			p.TCPSocket.Port = m.moved(p.TCPSocket.Port)
		case p.GRPC != nil:
			p.GRPC.Port = m.moved(intstr.FromInt32(p.GRPC.Port)).IntVal
		case p.Exec != nil:
			m.rewrite(p.Exec.Command)
		}
	}
	hooks := cmp.Or(c.Lifecycle, new(corev1.Lifecycle))
	for _, h := range []*corev1.LifecycleHandler{hooks.PostStart, hooks.PreStop} {
		if h != nil && h.HTTPGet != nil {
			h.HTTPGet.Port = m.moved(h.HTTPGet.Port)
		} else if h != nil && h.Exec != nil {
			m.rewrite(h.Exec.Command)
		}
	}
}

// probePort keeps a Deployment's pod from becoming ready until the step listens on its port. In a stand-in, the sidecar does that.
func (c colocation) probePort(m *member, step *corev1.Container) {
	port := intstr.FromInt32(m.newPort)
	connect := corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: port}}
	probes := func(p *corev1.Probe) bool {
		return p != nil && (p.HTTPGet != nil && p.HTTPGet.Port == port || p.TCPSocket != nil && p.TCPSocket.Port == port)
	}
	switch {
	case probes(step.ReadinessProbe) || probes(step.StartupProbe):
	case step.ReadinessProbe == nil:
		step.ReadinessProbe = &corev1.Probe{ProbeHandler: connect, PeriodSeconds: 5}
	case m.newPort == m.oldPort:
	case step.StartupProbe == nil:
		step.StartupProbe = &corev1.Probe{ProbeHandler: connect, PeriodSeconds: 2, FailureThreshold: 1800}
	default:
		step.StartupProbe.ProbeHandler = connect
		c.Note("The startupProbe of %s now connects to port %d, as no probe checked that port.", m.service.Name, m.newPort)
	}
}
