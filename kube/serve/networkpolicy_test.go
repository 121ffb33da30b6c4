package serve

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

// peer is a destination that a dispatcher connects to.
type peer struct {
	namespace string // "" if the peer is not a pod
	labels    labels.Set
	ip        string
	port      int32
	udp       bool
}

// allows reports whether an egress NetworkPolicy permits connecting to a peer. As in Kubernetes, an empty list matches everything.
func allows(t *testing.T, p *networkingv1.NetworkPolicy, to peer) bool {
	t.Helper()
	matches := func(s *metav1.LabelSelector, set labels.Set) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			t.Fatal(err)
		}
		return selector.Matches(set)
	}
	ip := netip.MustParseAddr(to.ip)
	within := func(cidr string) bool { return netip.MustParsePrefix(cidr).Contains(ip) }
	is := func(one *networkingv1.NetworkPolicyPeer) bool {
		if b := one.IPBlock; b != nil {
			in := within(b.CIDR)
			for _, not := range b.Except {
				in = in && !within(not)
			}
			return in
		}
		here := to.namespace == p.Namespace
		if one.NamespaceSelector != nil {
			here = to.namespace != "" && matches(one.NamespaceSelector, labels.Set{corev1.LabelMetadataName: to.namespace})
		}
		return here && (one.PodSelector == nil || matches(one.PodSelector, to.labels))
	}
	for _, rule := range p.Spec.Egress {
		port, peer := len(rule.Ports) == 0, len(rule.To) == 0
		for _, one := range rule.Ports {
			port = port || one.Port.IntVal == to.port && (one.Protocol != nil && *one.Protocol == corev1.ProtocolUDP) == to.udp
		}
		for i := range rule.To {
			peer = peer || is(&rule.To[i])
		}
		if port && peer {
			return true
		}
	}
	return false
}

func TestTheEgressPolicyLetsDispatchersWorkAndNoMore(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "config", "egress", "dispatcher.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	policy := new(networkingv1.NetworkPolicy)
	if err := yaml.UnmarshalStrict(text, policy); err != nil {
		t.Fatal(err)
	}
	part := func(name string) labels.Set {
		return labels.Set{"app.kubernetes.io/name": "sidestep", "app.kubernetes.io/component": name}
	}
	if !labels.SelectorFromSet(policy.Spec.PodSelector.MatchLabels).Matches(part("dispatcher")) {
		t.Error("it is not about dispatchers")
	}
	const system, pod = "knative-eventing", "10.244.0.9"
	for name, to := range map[string]peer{
		"a step":                    {namespace: "shop", ip: pod, port: 9101},
		"a sidecar":                 {namespace: "shop", ip: pod, port: 9300},
		"a gateway":                 {namespace: "kourier-system", ip: pod, port: 8080},
		"an activator":              {namespace: "knative-serving", ip: pod, port: 8012},
		"a channel":                 {namespace: system, labels: part("dispatcher"), ip: pod, port: 8080},
		"a channel, with TLS":       {namespace: system, labels: part("dispatcher"), ip: pod, port: 8443},
		"the store":                 {namespace: system, labels: part("store"), ip: pod, port: 4222},
		"DNS":                       {namespace: "kube-system", ip: pod, port: 53, udp: true},
		"the API server":            {ip: "10.0.0.2", port: 6443},
		"a step outside":            {ip: "203.0.113.7", port: 8080},
		"a step outside, with IPv6": {ip: "2001:db8::7", port: 80},
	} {
		if !allows(t, policy, to) {
			t.Errorf("%s cannot be reached", name)
		}
	}
	for name, to := range map[string]peer{
		"the cloud's metadata":     {ip: "169.254.169.254", port: 80},
		"a kubelet":                {ip: "10.0.0.3", port: 10250},
		"a dispatcher's admin":     {namespace: system, labels: part("dispatcher"), ip: pod, port: 9090},
		"the store's peers":        {namespace: system, labels: part("store"), ip: pod, port: 6222},
		"another's port 4222":      {namespace: system, ip: pod, port: 4222},
		"the autoscaler":           {namespace: "knative-serving", ip: pod, port: 8080},
		"what runs in kube-system": {namespace: "kube-system", ip: pod, port: 8080},
	} {
		if allows(t, policy, to) {
			t.Errorf("%s can be reached", name)
		}
	}
}
