package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
)

const zeroSection = "bench-talk-zero"

// zeroFlow is a flow of Knative Services that have scaled to zero. There are ten Services per startup time; a shorter flow uses
// the last few.
type zeroFlow struct {
	name, title string
	steps       int
	start       time.Duration
	goal        float64
}

const mostSteps = 10

var zeroFlows = []zeroFlow{
	{"quick", "five steps that start at once", 5, 0, 0.55},
	{"five", "five steps that need 3 s", 5, 3 * time.Second, 0.3},
	{"ten", "ten such steps", mostSteps, 3 * time.Second, 0.2},
	{"workflow", "a workflow of five such calls", 5, 3 * time.Second, 0.3},
}

func (f zeroFlow) services() (names []string) {
	for n := mostSteps - f.steps; n < mostSteps; n++ {
		names = append(names, fmt.Sprintf("start-%v-%d", f.start, n+1))
	}
	return names
}

func hostIn(namespace cluster.Namespace, name string) string {
	return fmt.Sprintf("%s.%s.svc.cluster.local", name, namespace)
}

// objects returns the flow's steps, and the flow over Sidestep and over InMemoryChannel.
func (f zeroFlow) objects(n cluster.Namespace) string {
	var b strings.Builder
	fmt.Fprintf(&b, "apiVersion: v1\nkind: Namespace\nmetadata: {name: %s}\n", n)
	deployment(&b, string(n), "client", `["-listen", ":8080"]`)
	var steps, targets, tasks string
	for i, name := range f.services() {
		step, next := length, hostIn(n, "client")+"/arrived"
		if i+1 < f.steps {
			step, next = 1, hostIn(n, f.services()[i+1])
		}
		// The window is short so that pods go to zero soon, but longer than ten pods need to start on two cores.
		fmt.Fprintf(&b, `---
apiVersion: serving.knative.dev/v1
kind: Service
metadata: {name: %s, namespace: %s}
spec:
  template:
    metadata: {annotations: {autoscaling.knative.dev/window: 10s}}
    spec:
      containers:
      - {image: %q, args: ["-listen", ":8080", "-step", "%d", "-next", "http://%s", "-start", "%v"], securityContext: %s}
`, name, n, image, step, next, f.start, secure)
		ref := "{ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: " + name + "}}, "
		steps, targets = steps+ref, targets+name+": "+ref
		tasks += fmt.Sprintf("%s: {call: event, with: {target: %[1]s, event: {type: t, id: '${ $workflow.input.id }'}}}, ", name)
	}
	const object = "---\napiVersion: %s\nkind: %s\nmetadata: {name: %s, namespace: %s}\nspec: {%s}\n"
	sequence := func(name, group, kind string) {
		fmt.Fprintf(&b, object, "flows.knative.dev/v1", "Sequence", name, n, "channelTemplate: {apiVersion: "+group+", kind: "+kind+"}, steps: ["+steps+"]")
	}
	if sequence(f.name+"-in-memory", "messaging.knative.dev/v1", "InMemoryChannel"); f.name != "workflow" {
		sequence(f.name, "messaging.sidestep.dev/v1alpha1", "SidestepChannel")
		return b.String()
	}
	definition := "document: {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0, metadata: {sidestep.dev/targets: {" + targets + "}}}\ndo: [" + tasks + "]"
	fmt.Fprintf(&b, object, "messaging.sidestep.dev/v1alpha1", "SidestepWorkflow", f.name, n, "definition: "+strconv.Quote(definition))
	return b.String()
}

// measureFromZero returns the table of the flows that start without pods.
func measureFromZero(ctx context.Context, o *options, progress io.Writer) (text string, err error) {
	n := cluster.Namespace(o.namespace + "-zero")
	if err := check(ctx, false); err != nil {
		return "", err
	}
	if err := cluster.Load(ctx, o.load, image); err != nil {
		return "", err
	}
	if !o.keep {
		if err := n.Delete(ctx, true); err != nil {
			return "", err
		}
		defer func() { err = errors.Join(err, n.Delete(context.WithoutCancel(ctx), false)) }()
	}
	text = "\n| from zero | InMemoryChannel | woken by hand | Sidestep | share of InMemoryChannel | goal | times by hand |\n|---|---:|---:|---:|---:|---:|---:|\n"
	for _, f := range zeroFlows {
		if o.zeroFlows != "" && !strings.Contains(o.zeroFlows, f.name) {
			continue
		}
		s, err := f.measure(ctx, n, o.zeroRounds, progress)
		if err != nil {
			return "", fmt.Errorf("%s: %w", f.title, err)
		}
		text += fmt.Sprintf("| %s | %.1f s | %.1f s | %.1f s | %.2f | %v | %.2f |\n", f.title, s[0], s[1], s[2], s[2]/s[0], f.goal, s[2]/s[1])
	}
	return text, nil
}

// measure returns three medians, in seconds: InMemoryChannel, InMemoryChannel with the client waking all later steps, and Sidestep.
func (f zeroFlow) measure(ctx context.Context, n cluster.Namespace, rounds int, progress io.Writer) (medians [3]float64, err error) {
	kind := "sequence"
	if f.name == "workflow" {
		kind = "sidestepworkflow"
	}
	if err := n.Apply(ctx, f.objects(n), "deployment/client --for=condition=Available", "ksvc,sequence,sidestepworkflow --all --for=condition=Ready"); err != nil {
		return medians, err
	}
	theirs, err := n.Address(ctx, "sequence", f.name+"-in-memory")
	ours, err2 := n.Address(ctx, kind, f.name)
	if err := errors.Join(err, err2); err != nil {
		return medians, err
	}
	queries := [3]url.Values{{"to": {theirs}}, {"to": {theirs}}, {"to": {ours}}}
	for _, name := range f.services()[1:] {
		queries[1].Add("wake", "http://"+hostIn(n, name))
	}
	var all [3][]float64
	for range rounds {
		for _, i := range rand.Perm(len(queries)) {
			var seconds float64
			if err := awaitZero(ctx, n); err != nil {
				return medians, err
			}
			if err := n.Ask(ctx, "client", "zero?"+queries[i].Encode(), &seconds); err != nil {
				return medians, err
			}
			fmt.Fprintf(progress, "%s, %s: %.2f s\n", f.title, []string{inMemory, "woken by hand", sidestep}[i], seconds)
			all[i] = append(all[i], seconds)
			medians[i] = median(all[i])
		}
	}
	return medians, nil
}

// awaitZero waits until no step has a pod. It kills terminating pods, whose queue-proxy would drain for half a minute.
func awaitZero(ctx context.Context, n cluster.Namespace) error {
	const steps = "--selector=serving.knative.dev/service"
	if err := n.Kubectl(ctx, nil, "wait", "deployment", steps, "--for=jsonpath={.spec.replicas}=0", "--timeout=5m"); err != nil {
		return err
	}
	return n.Kubectl(ctx, nil, "delete", "pod", steps, "--grace-period=1")
}
