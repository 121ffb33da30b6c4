package manifest

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/sequence"
)

// part is the field of a destination that a problem is about.
type part uint8

const (
	refPart part = iota
	apiVersionPart
	kindPart
	namePart
	uriPart
)

// unresolved explains why a destination cannot be resolved.
type unresolved struct {
	part    part
	message string
	// listed is set if the message would only repeat that of reportMissingAddresses.
	listed bool
}

func (u *unresolved) Error() string { return u.message }

func nowhere(p part, format string, args ...any) *unresolved {
	return &unresolved{part: p, message: fmt.Sprintf(format, args...)}
}

func (u *unresolved) report(at value) {
	if !u.listed || at.doc.load.set.captured {
		at.problem("%s", u.message)
	}
}

// referent is a resolved Ref: one of our channels, or a Service's address.
type referent struct {
	channel string // "namespace/name"
	address string
	why     *unresolved // set if the Ref could not be resolved

	annotations tables.Annotations
	knative     bool // set for a Knative Service
	external    bool // set if the address comes from spec.externalName
}

// index holds the lookup tables for resolving a Destination's ref or URI to a channel or an address.
type index struct {
	base      *url.URL // the ingress URL, without a path
	channels  map[string]*sequence.Channel
	hosts     map[string]string // host -> channel
	referents map[objectKey]referent
	versions  map[string][]string // accepted API versions, keyed by kind
	captured  bool                // fall back to cluster addresses for steps that have no local one
}

// index builds an index of the set's current objects.
func (s *Set) index(o TableOptions) *index {
	ix := &index{
		base:      o.base(),
		channels:  make(map[string]*sequence.Channel),
		hosts:     make(map[string]string),
		referents: make(map[objectKey]referent),
		versions:  make(map[string][]string),
		captured:  s.captured,
	}
	for kind, k := range kinds() {
		ix.versions[kind] = k.versions
	}
	channels, _ := s.expand()
	for i := range channels {
		c := &channels[i]
		log := c.Namespace + "/" + c.Name
		ix.channels[log] = c
		ix.hosts[sequence.Host(c.Namespace, c.Name, o.ClusterDomain)] = log
		ix.referents[objectKey{c.Kind, c.Namespace, c.Name}] = referent{channel: log}
		// Also register it as a SidestepChannel, because every Channel is backed by a SidestepChannel with the same name.
		ix.referents[objectKey{sequence.SidestepKind, c.Namespace, c.Name}] = referent{channel: log}
	}
	for _, q := range s.sequences {
		ix.referents[objectKey{sequence.SequenceKind, q.Namespace, q.Name}] = referent{channel: q.Namespace + "/" + q.ChannelName(0)}
	}
	for _, p := range s.parallels {
		ix.referents[objectKey{sequence.ParallelKind, p.Namespace, p.Name}] = referent{channel: p.Namespace + "/" + p.ChannelName()}
	}
	for _, w := range s.workflows {
		ix.referents[objectKey{workflowObjectKind, w.Namespace, w.Name}] = referent{channel: w.Namespace + "/" + w.Name}
	}
	for _, b := range s.brokers {
		ix.referents[objectKey{sequence.BrokerKind, b.Namespace, b.Name}] = referent{channel: b.Namespace + "/" + b.ChannelName()}
	}
	for _, o := range slices.Concat(s.sources, s.sinks) {
		delete(ix.referents, objectKey{sequence.SidestepKind, o.key.namespace, o.channel}) // a Subscription must not join the channel
		ix.referents[o.key] = referent{channel: o.log()}
	}
	sharing := make(map[string]int) // number of Services at each server address
	for _, svc := range s.services {
		sharing[svc.server()]++
	}
	local := s.localReplicas()
	for key, svc := range s.services {
		if sharing[svc.server()] > 1 {
			svc.annotations.LimitKey = key.namespace + "/" + key.name
		}
		if len(svc.more) > 0 || local[key] != nil {
			svc.annotations.Service = key.namespace + "/" + key.name
		}
		if svc.annotations.MaxInFlight > 0 {
			svc.annotations.LimitOf = key.namespace + "/" + key.name
		}
		ix.referents[key] = svc.referent(key)
	}
	return ix
}

// server returns the Service's address without a default port.
func (svc service) server() string {
	return strings.TrimSuffix(strings.TrimSuffix(svc.address, ":80"), ":443")
}

func (svc service) referent(key objectKey) referent {
	if svc.address == "" && !svc.broken {
		why := nowhere(namePart, "%s declares no address; give it the annotation %s: http://HOST:PORT", key, addressAnnotation)
		why.listed = key.canBeGiven()
		return referent{knative: svc.knative, why: why}
	}
	svc.annotations.BehindProxy = svc.knative
	return referent{address: svc.address, annotations: svc.annotations, knative: svc.knative, external: svc.external}
}

// find resolves a Ref from a namespace.
func (ix *index) find(r sequence.Ref, namespace string) referent {
	if r.Namespace != "" {
		namespace = r.Namespace
	}
	versions, known := ix.versions[r.Kind]
	switch {
	case !known, r.Kind == sequence.SubscriptionKind, r.Kind == sequence.TriggerKind, r.Kind == configMapKind, r.Kind == localPodKind, r.Kind == stream.SourceKind:
		return referent{why: nowhere(kindPart, "a %q has no address here; refer to a Service, Broker, SidestepChannel, Channel, Sequence, Parallel, SidestepWorkflow or SidestepSink, or use uri", r.Kind)}
	case !slices.Contains(versions, r.APIVersion):
		return referent{why: nowhere(apiVersionPart, "want %s for a %s, got %q", orList(versions), r.Kind, r.APIVersion)}
	}
	if p, ok := ix.referents[objectKey{r.Kind, namespace, r.Name}]; ok {
		if r.APIVersion == servingVersion && !p.knative {
			return referent{why: nowhere(apiVersionPart, "Service %q is no Knative Service; want v1", r.Name)}
		}
		return p
	}
	alternative := "correct the name" // a source's sink and a Subscription's channel take no uri
	if r.Kind == serviceKind {
		alternative = "use uri"
	}
	return referent{why: ix.undeclared(objectKey{r.Kind, namespace, r.Name}, alternative)}
}

func (ix *index) undeclared(key objectKey, alternative string) *unresolved {
	hint := ix.near(key)
	why := nowhere(namePart, "no %s is declared in these files; declare it or %s%s", key, alternative, hint)
	why.listed = hint == "" && key.canBeGiven()
	return why
}

// near returns a hint that suggests the declared object whose name is most similar to the missing name.
func (ix *index) near(missing objectKey) string {
	return didYouMean(missing.name, func(yield func(string) bool) {
		for key := range ix.referents {
			if key.kind == missing.kind && key.namespace == missing.namespace && !yield(key.name) {
				return
			}
		}
	})
}

// resolve returns where events for d go: to a channel of this set, or a URL.
func (ix *index) resolve(d *sequence.Destination, namespace string) (flow.Destination, *unresolved) {
	if d.Ref == nil {
		u, why := parseURL(d.URI)
		if why != "" {
			return flow.Destination{}, nowhere(uriPart, "bad URL %q: %s", d.URI, why)
		}
		if ref, moved := ix.serviceAt(d.URI, namespace); ref != nil {
			return ix.annotatedTarget(moved, d.CACerts, ix.find(*ref, namespace).annotations), nil
		}
		return ix.target(u, d.CACerts), nil
	}
	p := ix.find(*d.Ref, namespace)
	if p.why != nil && ix.captured {
		p = referent{address: clusterAddress(d.Ref, namespace)}
		if _, moved := ix.serviceAt(p.address, namespace); moved != nil {
			p.address = moved.String()
		}
	}
	if p.why != nil {
		return flow.Destination{}, p.why
	}
	relative, err := url.Parse(d.URI)
	switch {
	case err != nil:
		return flow.Destination{}, nowhere(uriPart, "bad URL %q: %s", d.URI, withoutURL(err))
	case relative.IsAbs():
		return flow.Destination{}, nowhere(uriPart, "want a relative URI beside a ref, got %q", d.URI)
	case p.channel != "" && relative.String() != "" && relative.String() != "/":
		return flow.Destination{}, nowhere(uriPart, "a channel has one path only; leave %q out", d.URI)
	case p.channel != "":
		return flow.Destination{Channel: p.channel}, nil
	}
	base, why := parseURL(p.address)
	if why != "" { // return no error, because decodeService already reports the bad address
		return flow.Destination{}, nil
	}
	u := base.ResolveReference(relative)
	if _, why := parseURL(u.String()); why != "" {
		return flow.Destination{}, nowhere(uriPart, "bad URL %q: %s", u, why)
	}
	return ix.annotatedTarget(u, d.CACerts, p.annotations), nil
}

func (ix *index) annotatedTarget(u *url.URL, caCerts string, annotations tables.Annotations) flow.Destination {
	dest := ix.target(u, caCerts)
	if dest.Channel == "" {
		annotations.Apply(&dest.Target)
	}
	return dest
}

// step returns the step settings that the annotations of d's Service specify. They are empty if d names no Service.
func (ix *index) step(d *sequence.Destination, namespace string) (s tables.Step) {
	r := d.Ref
	if r == nil {
		r, _ = ix.serviceAt(d.URI, namespace)
	}
	if r != nil {
		s.Annotations = ix.find(*r, namespace).annotations
	}
	if s.Shadow != "" {
		at, _ := ix.shadowAt(s.Shadow, cmp.Or(r.Namespace, namespace)) // decodeService already reports this error
		s.ShadowURL, s.OfShadow = at.address, at.annotations
	}
	return s
}

// shadowAt resolves the value of a sidestep.dev/shadow annotation: a URL, or the name of a Service in the given namespace.
func (ix *index) shadowAt(says, namespace string) (referent, *unresolved) {
	if !strings.Contains(says, "://") {
		p, declared := ix.referents[objectKey{serviceKind, namespace, says}]
		switch {
		case !declared:
			return p, ix.undeclared(objectKey{serviceKind, namespace, says}, "give a URL")
		case p.why != nil:
			return p, p.why
		}
		return p, nil
	}
	var pods tables.Annotations
	if ref, moved := ix.serviceAt(says, namespace); moved != nil {
		named := ix.find(*ref, namespace).annotations
		says, pods.Service, pods.LimitKey = moved.String(), named.Service, named.LimitKey
	}
	u, why := parseURL(says)
	switch {
	case why != "":
		return referent{}, nowhere(uriPart, "bad URL %q: %s", says, why)
	case ix.target(u, "").Channel != "":
		return referent{}, nowhere(uriPart, "%q is a channel, which would keep the events: want a Service or the URL of a step", says)
	}
	return referent{address: says, annotations: pods}, nil
}

// target returns the destination for a URL: the channel with that address, or else the URL itself.
func (ix *index) target(u *url.URL, caCerts string) flow.Destination {
	if u.User == nil && u.RawQuery == "" {
		if log, ok := ix.byURL(u); ok {
			return flow.Destination{Channel: log}
		}
	}
	return flow.Destination{Target: egress.Target{URL: u.String(), CACerts: caCerts}}
}

func (ix *index) byURL(u *url.URL) (log string, ok bool) {
	if u.Scheme == ix.base.Scheme && strings.EqualFold(u.Host, ix.base.Host) {
		log, ok = strings.CutPrefix(u.Path, "/")
		_, known := ix.channels[log]
		if !known { // Knative's broker ingress has each Broker at /NAMESPACE/NAME
			namespace, name, _ := strings.Cut(log, "/")
			log = ix.referents[objectKey{sequence.BrokerKind, namespace, name}].channel
			known = log != ""
		}
		return log, ok && known
	}
	if u.Scheme != "http" || u.Path != "" && u.Path != "/" {
		return "", false
	}
	log, ok = ix.hosts[strings.ToLower(strings.TrimSuffix(u.Host, ":80"))]
	return log, ok
}
