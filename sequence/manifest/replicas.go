package manifest

import (
	"cmp"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// nextAddress finds the separators in a list of URLs: commas followed by http:// or https://. Other commas may be part of a host.
var nextAddress = regexp.MustCompile(`\s*,\s*(https?://)`)

// checkedAddresses validates a comma-separated list of addresses. It returns the first, which is the Service's URL, and the rest.
func checkedAddresses(v value, text string) (first string, more []string) {
	all := strings.Split(nextAddress.ReplaceAllString(strings.TrimSpace(text), "\n$1"), "\n")
	for i := range all {
		if all[i] = checkedAddress(v, all[i]); all[i] == "" {
			return "", nil
		}
		if strings.HasPrefix(all[i], "https:") != strings.HasPrefix(all[0], "https:") {
			v.problem("want http in all addresses or https in all, got %s and %s", all[0], all[i])
		}
	}
	return all[0], all[1:]
}

func originOf(address string) egress.Origin { return (&egress.Target{URL: address}).Origin() }

// localReplicas maps each Service that runs in two or more LocalPods to those pods.
func (s *Set) localReplicas() map[objectKey][]servers.Pod {
	all := make(map[objectKey][]servers.Pod)
	for _, p := range s.LocalPods() {
		for _, step := range p.Steps {
			key, name := objectKey{serviceKind, p.Namespace, step.Service}, p.Namespace+"/"+p.Name
			address := net.JoinHostPort(originOf(p.Sidecar).Host, strconv.Itoa(int(step.Port)))
			all[key] = append(all[key], servers.Pod{ID: name, Name: name, Address: address, Weight: p.Weight})
		}
	}
	maps.DeleteFunc(all, func(_ objectKey, pods []servers.Pod) bool { return len(pods) < 2 })
	return all
}

// Servers lists, for each Service, the endpoints that its calls can be spread over. They come from its LocalPods and its addresses.
func (s *Set) Servers() (all []servers.Declared) {
	ix, local := s.index(TableOptions{}), s.localReplicas()
	for _, key := range slices.SortedFunc(maps.Keys(s.services), func(a, b objectKey) int { return cmp.Compare(a.String(), b.String()) }) {
		svc := s.services[key]
		if svc.address == "" || svc.external && local[key] == nil {
			continue
		}
		t, annotations := egress.Target{URL: svc.address}, ix.referents[key].annotations
		annotations.Apply(&t)
		d := servers.Declared{Service: servers.Service{Origins: []egress.Origin{t.Origin()}, Pods: local[key]}, Limited: t.MaxInFlightPerPod > 0}
		scheme, _, _ := strings.Cut(svc.address, ":")
		d.ID = scheme + " " + key.String() // a new scheme needs a new ID, because queued calls still use the old scheme
		if svc.apart || svc.byURL {
			d.ByURL = "its annotation " + directAnnotation + " or " + colocateAnnotation + " says so"
		}
		// Add each of the Service's addresses as a pod. The exception is a Service with LocalPods and a single address: that address is
		// either one of the LocalPods or a proxy in front of them.
		if d.Pods == nil || len(svc.more) > 0 {
			for _, address := range append([]string{svc.address}, svc.more...) {
				_, host, _ := strings.Cut(address, "://")
				o := originOf(address)
				d.Pods = append(d.Pods, servers.Pod{Address: net.JoinHostPort(o.Host, o.Port), Host: host})
			}
		}
		all = append(all, d)
	}
	return all
}
