package standalone

import (
	"fmt"

	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// readSlipKey reads or creates the key that signs routing slips: the lists of steps that we send to sidecars along with an event.
func (p *process) readSlipKey() (err error) {
	if p.SlipKey != "" {
		if p.slipKey, err = signing.SlipKeyFile(p.SlipKey); err != nil {
			return err
		}
	}
	return p.checkPods(p.set)
}

// checkPods returns an error if the manifests declare LocalPods but there is no key to sign the requests to their sidecars.
func (p *process) checkPods(set *manifest.Set) error {
	if pods := set.LocalPods(); len(pods) > 0 && p.SlipKey == "" {
		return fmt.Errorf("LocalPod %s/%s: its sidecar runs nothing that is not signed: give a key with --slip-key FILE, which is made if it is absent",
			pods[0].Namespace, pods[0].Name)
	}
	return nil
}

// podMap builds the map of the LocalPods in the given manifests, for a process that runs in the given zone.
func podMap(set *manifest.Set, zone string) *colocate.Map {
	m := &colocate.Map{Zone: zone}
	services := set.ColocatedServices()
	for _, l := range set.LocalPods() {
		pod := colocate.Pod{
			ID: l.Namespace + "/" + l.Name, Namespace: l.Namespace, Sidecar: l.Sidecar, Zone: l.Zone, Weight: l.Weight,
			Ports: make(map[string]uint16, len(l.Steps)),
		}
		for _, s := range l.Steps {
			if name := l.Namespace + "/" + s.Service; services[name] != "" {
				pod.Ports[name] = s.Port
			}
		}
		if len(pod.Ports) > 0 { // Skip a pod if all its Services have opted out of colocation.
			m.Pods = append(m.Pods, pod)
		}
	}
	for name, address := range services {
		if host := colocate.HostOf(address); host != "" {
			m.Services = append(m.Services, colocate.Service{Name: name, Hosts: []string{host}})
		}
	}
	return m
}
