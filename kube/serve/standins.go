package serve

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/kube/direct"
)

// setPods tells the replica which steps share a pod. To the given pods it adds the Knative Services that run several steps in one pod. If
// only those Services have changed, pass nil to reuse the pods of the previous call.
func (p *process) setPods(r *replica.Replica, pods *colocate.Map) error {
	c := &p.colocation
	c.mu.Lock()
	defer c.mu.Unlock()
	pods, more := cmp.Or(pods, &c.pods), &p.router.StandIns().Map
	err := r.SetPods(&colocate.Map{Zone: pods.Zone, Pods: slices.Concat(pods.Pods, more.Pods), Services: slices.Concat(pods.Services, more.Services)})
	if err == nil {
		c.pods = *pods
	}
	return err
}

// standInsChanged updates the replica's list of stand-ins, the Knative Services that run several steps in one pod. It emits a Kubernetes
// warning event for each new reason why a stand-in cannot be used.
func (p *process) standInsChanged(was, now *direct.StandIns) {
	if err := p.setPods(p.replica, nil); err != nil {
		p.Logger.Error("the stand-ins of Knative Services cannot be applied", "error", err)
	}
	for key, why := range now.Unused {
		if namespace, name, _ := strings.Cut(key, "/"); was.Unused[key] != why {
			about := &corev1.ObjectReference{APIVersion: "serving.knative.dev/v1", Kind: "Service", Namespace: namespace, Name: name}
			p.failures.events.Eventf(about, nil, corev1.EventTypeWarning, "StandInUnused", "Deliver", "%s", why)
		}
	}
}

// describe implements replica.Life.Describe. It fills in why the step is not colocated, and how many proxies its calls pass through.
func (p *process) describe(step *adminapi.Step, address string) {
	host := colocate.HostOf(address)
	s, known := p.router.StandIns().Steps[host]
	if !known && p.colocation.found.Load().IsKnative(address) {
		s.Apart = "dispatchers call this Knative Service only by its URL, as with https, a tag, or knativeServices: gateway"
	}
	step.StandIn, step.Apart = s.Unused, cmp.Or(step.Apart, s.Apart)
	switch {
	case p.router.SkipsActivator(host):
		step.Proxies = 1
	case p.colocation.behindProxy(address):
		step.Proxies = 2 // the activator and queue-proxy, or a mesh's proxy at each end
	}
}
