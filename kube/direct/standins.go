package direct

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/kube/internal/standin"
	"github.com/sidestep-dev/sidestep/kube/pods"
)

// StandIns lists the stand-ins. A stand-in is one Knative Service that runs several steps in one pod, in place of their own Services.
// Calling it bypasses the steps' gateway, so it is used only if every one of its steps may be called directly. StandIns is immutable.
type StandIns struct {
	// Map lists the multi-step Knative Services that are in use, and the single-step Services that they replace.
	Map colocate.Map
	// Unused maps the "namespace/name" of each unused stand-in to the reason.
	Unused map[string]string
	// Steps has an entry for each host of a step that is a Knative Service.
	Steps map[string]KnativeStep
}

// KnativeStep says whether a step runs in a stand-in (a Knative Service that runs several steps in one pod), and if not, why.
type KnativeStep struct {
	StandIn string // the host of the stand-in that is used
	Unused  string // why its stand-in is not used
	Apart   string // why the step cannot have a stand-in
}

// standInFacts holds the KIngress fields that decide whether one Knative Service may run the steps of several others.
type standInFacts struct {
	claims   string // the value of standin.Annotation
	route    string // the UID of its Route
	optedOut bool
}

func standInFactsOf(u *unstructured.Unstructured) standInFacts {
	said := u.GetAnnotations()
	route := cmp.Or(metav1.GetControllerOf(u), new(metav1.OwnerReference))
	return standInFacts{said[standin.Annotation], string(route.UID), cmp.Or(said[pods.ColocateAnnotation], "true") != "true"}
}

// TellStandIns registers a callback for changes to the stand-ins, the Knative Services that run several steps in one pod. Call it before
// Run. The function "meshed" reports whether calls to a namespace's Knative Services pass through a mesh.
func (r *Router) TellStandIns(meshed func(namespace string) bool, changed func(was, now *StandIns)) {
	r.meshed, r.standInsChanged = meshed, changed
}

var noStandIns = new(StandIns)

// StandIns returns the current stand-ins. There are none unless Run is running.
func (r *Router) StandIns() *StandIns { return cmp.Or(r.standIns.Load(), noStandIns) }

func (r *Router) setStandIns(now *StandIns) {
	if was := r.StandIns(); r.standInsChanged != nil && !reflect.DeepEqual(was, now) {
		r.standIns.Store(now)
		r.standInsChanged(was, now)
	}
}

// withStandIns refreshes the stand-ins (Knative Services that run several steps in one pod). It adds their hosts to the set of hosts whose
// pods we call directly.
func (r *Router) withStandIns(all *objects, g Guard, hosts map[string]bool) map[string]bool {
	if r.standInsChanged == nil {
		return hosts
	}
	all.mu.Lock()
	f := standInFinder{ingresses: maps.Clone(all.ingresses), domain: r.domain, meshed: r.meshed}
	newest := newestRevisions(all.slices)
	all.mu.Unlock()
	f.ingresses = guarded(f.ingresses, g)
	found := f.find(hosts)
	r.startups = r.startups.report(&f, newest, found, r.markDirty)
	for _, s := range found.Steps {
		if s.StandIn != "" {
			hosts[s.StandIn] = true
		}
	}
	r.setStandIns(found)
	return hosts
}

type standInFinder struct {
	ingresses map[string]*ingress
	domain    string
	meshed    func(namespace string) bool
}

// hosts returns a Knative Service's host names, the full name first. Hosts of traffic tags are omitted: they lead to other revisions.
func (f *standInFinder) hosts(namespace, name string) []string {
	base := name + "." + namespace
	return []string{base + ".svc." + f.domain, base + ".svc", base}
}

func (f *standInFinder) find(called map[string]bool) *StandIns {
	out := &StandIns{Unused: make(map[string]string), Steps: make(map[string]KnativeStep)}
	claims, claimed := make(map[string][]standin.Step), make(map[string]int)
	for key, in := range f.ingresses {
		if in.claims != "" {
			var err error
			if claims[key], err = standin.Parse(in.claims); err != nil {
				out.Unused[key] = err.Error()
				delete(claims, key)
			}
			for _, s := range claims[key] {
				claimed[in.namespace+"/"+s.Service]++
			}
		}
	}
	steps := make(map[string]KnativeStep)
	for _, key := range slices.Sorted(maps.Keys(claims)) {
		in, state := f.ingresses[key], KnativeStep{}
		switch err := f.check(in, claims[key], claimed); {
		case err == nil:
			state.StandIn = f.use(&out.Map, in, claims[key])
		case !errors.Is(err, errNotReady): // errNotReady is temporary, so it is not reported
			state.Unused = fmt.Sprintf("%s is not used, and its steps are called one by one: %v. Run \"sidestep colocate\" again, or delete it", in.name, err)
			out.Unused[key] = state.Unused
		}
		for _, s := range claims[key] {
			steps[in.namespace+"/"+s.Service] = state
		}
	}
	for key, in := range f.ingresses {
		state := steps[key]
		if err := f.apart(in); err != nil && !errors.Is(err, errNotReady) {
			state.Apart = err.Error()
		}
		for _, host := range f.hosts(in.namespace, in.name) {
			if called[host] {
				out.Steps[host] = state
			}
		}
	}
	return out
}

// use redirects the given steps to the Knative Service that runs them all, whose KIngress is "in". It adds that Service to m as if it were
// a pod, and returns the Service's host.
func (f *standInFinder) use(m *colocate.Map, in *ingress, steps []standin.Step) string {
	host, uid := f.hosts(in.namespace, in.name)[0], standin.PodUID(in.namespace, in.name, in.claims)
	p := colocate.Pod{ID: uid, Name: in.name, UID: uid, Namespace: in.namespace, Sidecar: "http://" + host, OnDemand: true, StandIn: true, Ports: make(map[string]uint16)}
	for _, s := range steps {
		name := in.namespace + "/" + s.Service
		p.Ports[name], m.Services = s.Port, append(m.Services, colocate.Service{Name: name, Hosts: f.hosts(in.namespace, s.Service)})
	}
	m.Pods = append(m.Pods, p)
	return host
}

// apart returns an error if a Knative Service is excluded from running several steps in one pod. We check both the steps' own Services and
// the combined Service that would replace them.
func (f *standInFinder) apart(in *ingress) error {
	switch {
	case in.optedOut:
		return errors.New("annotation " + pods.ColocateAnnotation + " is false")
	case f.meshed(in.namespace):
		return errMesh
	}
	return in.barred
}

// check returns an error if the Knative Service with the KIngress "in" must not replace the given steps' own Services. The map counts, for
// each step's Service, how many Services offer to replace it.
func (f *standInFinder) check(in *ingress, steps []standin.Step, claimed map[string]int) error {
	for _, s := range steps {
		key := in.namespace + "/" + s.Service
		switch own := f.ingresses[key]; {
		case own == nil || own.route != s.Route:
			return fmt.Errorf("%s is not the Knative Service that it was made from", s.Service)
		case claimed[key] > 1:
			return fmt.Errorf("another Service also stands in for %s", s.Service)
		case f.apart(own) != nil:
			return fmt.Errorf("%s: %w", s.Service, f.apart(own))
		case !own.leadsOnlyTo(f.hosts(in.namespace, s.Service)[0], in.namespace+"/"+s.Revision):
			return fmt.Errorf("%s has traffic for another revision than %s", s.Service, s.Revision)
		}
	}
	return f.apart(in)
}

// leadsOnlyTo reports whether each request to a host goes to one revision, whatever its headers.
func (in *ingress) leadsOnlyTo(host, revision string) bool {
	i := slices.IndexFunc(in.rules, func(r rule) bool { return slices.Contains(r.hosts, host) })
	return i >= 0 && !slices.ContainsFunc(in.rules[i].routes, func(w route) bool {
		return slices.ContainsFunc(w.splits, func(s split) bool { return s.service != revision })
	})
}

// SkipsActivator reports whether calls to a host bypass Serving's activator and go straight to the pods.
func (r *Router) SkipsActivator(host string) bool {
	t := r.table.Load()
	return t != nil && slices.ContainsFunc((*t)[host], func(p path) bool { return len(p.shares[0].activators) > 0 })
}
