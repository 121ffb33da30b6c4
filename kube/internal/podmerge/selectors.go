package podmerge

import (
	"cmp"
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func selects(s *metav1.LabelSelector, pod *corev1.PodTemplateSpec) bool {
	selector, err := metav1.LabelSelectorAsSelector(s)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}

// retargetSpread makes the rules by which each step spreads its own pods select the shared pods. Rules that differ only in the step's
// labels thus become equal.
func (c colocation) retargetSpread(all []*member) {
	for _, m := range all {
		retarget := func(s *metav1.LabelSelector) {
			if selects(s, &m.pod) &&
				!slices.ContainsFunc(s.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool { return len(r.Values) != 1 }) &&
				!slices.ContainsFunc(all, func(o *member) bool { return !maps.Equal(o.pod.Labels, m.pod.Labels) && selects(s, &o.pod) }) {
				*s = metav1.LabelSelector{MatchLabels: c.metadata().Labels}
			}
		}
		for _, rule := range m.pod.Spec.TopologySpreadConstraints {
			retarget(rule.LabelSelector)
		}
		if a := m.pod.Spec.Affinity; a != nil && a.PodAntiAffinity != nil {
			for _, rule := range a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
				retarget(rule.LabelSelector)
			}
			for _, rule := range a.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
				retarget(rule.PodAffinityTerm.LabelSelector)
			}
		}
	}
}

// checkPolicies names the disruption budgets and network policies that treat the shared pod differently from a step's own pods. It reports
// whether the network policies close a step's port to everybody. Probes pass all the same, so readiness does not show that.
func (c colocation) checkPolicies(ctx context.Context, group []*member, pod *corev1.PodTemplateSpec) (closed bool) {
	var policies networkingv1.NetworkPolicyList
	var budgets struct {
		Items []struct {
			Metadata metav1.ObjectMeta
			Spec     struct{ Selector *metav1.LabelSelector }
		}
	}
	if err := cmp.Or(c.list(ctx, "/apis/networking.k8s.io/v1", "networkpolicies", &policies), c.list(ctx, "/apis/policy/v1", "poddisruptionbudgets", &budgets)); err != nil {
		c.Note("Check NetworkPolicies and PodDisruptionBudgets yourself: %v.", err)
	}
	for _, b := range budgets.Items {
		c.noteSelector("PodDisruptionBudget "+b.Metadata.Name, b.Spec.Selector, group, pod)
	}
	var isolating []string
	var rules []networkingv1.NetworkPolicyIngressRule
	for _, p := range policies.Items {
		peers := []networkingv1.NetworkPolicyPeer{{PodSelector: &p.Spec.PodSelector}}
		for _, r := range p.Spec.Ingress {
			peers = append(peers, r.From...)
		}
		for _, r := range p.Spec.Egress {
			peers = append(peers, r.To...)
			for _, m := range group {
				if m.deployment != nil && admits(r.Ports, &m.pod, m.oldPort) && !admits(r.Ports, pod, m.newPort) {
					c.Note("The NetworkPolicy %s allows egress to port %d, but %s moves to %d.", p.Name, m.oldPort, m.service.Name, m.newPort)
				}
			}
		}
		for _, peer := range peers {
			c.noteSelector("NetworkPolicy "+p.Name, peer.PodSelector, group, pod)
		}
		if selects(&p.Spec.PodSelector, pod) && slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
			isolating, rules = append(isolating, p.Name), append(rules, p.Spec.Ingress...)
		}
	}
	if len(isolating) == 0 || group[0].deployment == nil { // calls reach a stand-in through Serving's proxy, whose port stays
		return false
	}
	ports := []int32{sidecarPort}
	for _, m := range group {
		ports = append(ports, m.newPort)
		closed = closed || !slices.ContainsFunc(rules, func(r networkingv1.NetworkPolicyIngressRule) bool { return admits(r.Ports, pod, m.newPort) })
	}
	c.Note("The NetworkPolicies %v must admit the steps' callers at the ports %v, and dispatchers also at %d.", isolating, ports[1:], ports[0])
	return closed
}

// noteSelector names an object whose selector tells the shared pod from a step's own pods.
func (c colocation) noteSelector(object string, s *metav1.LabelSelector, group []*member, pod *corev1.PodTemplateSpec) {
	for _, m := range group {
		if was, now := selects(s, &m.pod), selects(s, pod); was && !now {
			c.Note("The %s selects the pods of %s, but not the shared pods.", object, m.service.Name)
		} else if now && !was {
			c.Note("The %s selects the shared pods, so it also applies to %s.", object, m.service.Name)
		}
	}
}

// admits reports whether the ports of a network policy's rule include a pod's TCP port.
func admits(ports []networkingv1.NetworkPolicyPort, pod *corev1.PodTemplateSpec, port int32) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool {
		if p.Protocol != nil && *p.Protocol != corev1.ProtocolTCP {
			return false
		}
		return p.Port == nil || p.Port.IntVal <= port && port <= *cmp.Or(p.EndPort, &p.Port.IntVal) || namedPort(&pod.Spec, p.Port.StrVal) == port
	})
}

// namedPort returns the number of a pod's first port with the given name, or 0.
func namedPort(pod *corev1.PodSpec, name string) int32 {
	for _, c := range pod.Containers {
		if i := slices.IndexFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.Name == name }); i >= 0 && name != "" {
			return c.Ports[i].ContainerPort
		}
	}
	return 0
}
