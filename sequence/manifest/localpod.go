package manifest

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence"
)

// The kind and API version of a LocalPod, which declares a sidecar on this machine and the steps that it may call.
const (
	localPodKind    = "LocalPod"
	localPodVersion = "sidestep.dev/v1alpha1"
)

// LocalPod is a sidecar and the steps that run next to it. LocalPods that list the same Services are replicas.
type LocalPod struct {
	Namespace, Name string
	// Sidecar is http://HOST:PORT.
	Sidecar string
	// Zone and Weight are optional, and default to "" and 1.
	Zone   string
	Weight int
	Steps  []LocalStep
}

// LocalStep names a Service that runs in a LocalPod, and the localhost port on which the sidecar reaches it.
type LocalStep struct {
	Service string // name of a Service in the LocalPod's namespace
	Port    uint16
}

// maxWeight bounds a LocalPod's weight.
const maxWeight = 1000

func (d *document) decodeLocalPod(root value) {
	d.decodeMeta(root, subdomainName())
	root.require("spec")
	p := LocalPod{Namespace: d.meta.namespace, Name: d.meta.name, Weight: 1}
	root.object(d.fields(fields{"spec": func(v value) {
		v.require("sidecar", "steps")
		v.object(fields{
			"sidecar": func(v value) { p.Sidecar = sidecarURL(v) },
			"zone":    func(v value) { p.Zone = v.str() },
			"weight":  func(v value) { p.Weight = int(v.integer(1, maxWeight)) },
			"steps":   func(v value) { d.localSteps(v, &p) },
		})
	}}))
	d.load.set.pods = append(d.load.set.pods, p)
}

// sidecarURL returns the URL of a sidecar, or "" after reporting a problem.
func sidecarURL(v value) string {
	s := checkedAddress(v, v.word("a URL"))
	if s != "" && !strings.HasPrefix(s, "http://") {
		v.problem("want http://HOST:PORT, got %q", v.text())
		return ""
	}
	return s
}

func (d *document) localSteps(v value, p *LocalPod) {
	lines := make(map[string]int)
	v.nonEmptyList(func(item value) {
		item.require("service", "port")
		var step LocalStep
		serviceAt := item
		item.object(fields{
			"service": func(v value) { serviceAt, step.Service = v, v.str() },
			"port":    func(v value) { step.Port = uint16(v.integer(1, 65535)) },
		})
		if step.Service == "" {
			return
		}
		if first, twice := lines[step.Service]; twice {
			serviceAt.problem("is there twice; first on line %d", first)
			return
		}
		lines[step.Service] = serviceAt.line
		p.Steps = append(p.Steps, step)
		key := objectKey{serviceKind, p.Namespace, step.Service}
		d.useService(serviceAt, key.namespace, key.name, false)
		d.load.checks = append(d.load.checks, func(ix *index) {
			if found := ix.find(sequence.Ref{APIVersion: "v1", Kind: serviceKind, Name: key.name}, key.namespace); found.why != nil {
				found.why.report(serviceAt)
			}
			d.load.set.warnOfSharedAddress(key, serviceAt)
		})
	})
}

// warnOfSharedAddress warns if a LocalPod's Service has the address of another Service. A step's pod is found by the step's address.
func (s *Set) warnOfSharedAddress(key objectKey, at value) {
	var others []string
	for other, svc := range s.services {
		if own := s.services[key]; other != key && !svc.apart && !own.apart && svc.address != "" && svc.server() == own.server() {
			others = append(others, other.String())
		}
	}
	if others != nil {
		s.unaddressed = append(s.unaddressed, &Problem{
			File: at.doc.file, Line: at.line, Field: at.path,
			Message: "warning: the sidecar never calls this Service, as " + slices.Min(others) + " has the same address: declare one Service for each address",
		})
	}
}

// LocalPods returns the declared LocalPods, sorted by namespace and name.
func (s *Set) LocalPods() []LocalPod {
	pods := slices.Clone(s.pods)
	slices.SortFunc(pods, func(a, b LocalPod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return pods
}

// ColocatedServices returns the http://HOST:PORT of each Service that may be called through a sidecar, keyed by "namespace/name". Every
// Service with an address qualifies, unless it is annotated with sidestep.dev/colocate: "false".
func (s *Set) ColocatedServices() map[string]string {
	all := make(map[string]string)
	for _, key := range slices.SortedFunc(maps.Keys(s.services), func(a, b objectKey) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
	}) {
		if svc := s.services[key]; svc.address != "" && !svc.apart {
			all[key.namespace+"/"+key.name] = svc.address
		}
	}
	return all
}
