package manifest

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/sequence"
)

// These Service annotations are read or checked in this package. All others are parsed by tables.Annotations.
const (
	annotationPrefix   = "sidestep.dev/"
	addressAnnotation  = annotationPrefix + "address"
	colocateAnnotation = sequence.ColocateAnnotation
	directAnnotation   = annotationPrefix + "direct"
	stepsAnnotation    = annotationPrefix + "steps"
	shadowAnnotation   = annotationPrefix + "shadow"
)

// decodeService reads a Service's local address and its annotations.
func (d *document) decodeService(root value) {
	d.decodeMeta(root, labelName())
	var external, kind string
	externalAt := root
	out := service{knative: d.apiVersion == servingVersion}
	root.object(d.fields(fields{"spec": func(v value) {
		if out.knative {
			return // a Knative Service's spec describes containers, which do not matter here
		}
		fs := serviceFields()
		fs["type"] = func(v value) { kind = v.oneOf("ClusterIP", "NodePort", "LoadBalancer", "ExternalName") }
		fs["externalName"] = func(v value) { externalAt, external = v, v.word("a host name") }
		v.object(fs)
	}}))
	// Call an ExternalName Service on port 80 and ignore its spec.ports, as Knative does.
	if kind == "ExternalName" && external != "" {
		out.address, out.external = checkedAddress(externalAt, "http://"+external), true
	}
	out.annotations.Function = tables.FunctionLabel(d.meta.labels) != ""
	if d.annotations(&out); out.knative {
		out.annotations.OfKnativeService()
	}
	key := objectKey{serviceKind, d.meta.namespace, d.meta.name}
	if _, twice := d.load.set.services[key]; !twice {
		out.broken = d.broken
		d.load.set.services[key] = out
	}
}

// annotations reads a Service's annotations.
func (d *document) annotations(s *service) {
	known := s.annotations.Fields()
	for _, key := range slices.Sorted(maps.Keys(d.meta.annotationAt)) {
		at, text := d.meta.annotationAt[key], d.meta.annotations[key]
		switch field, ok := known[key]; {
		case ok:
			if err := field.Read(text); err != nil {
				at.problem("%v", err)
			}
		case key == addressAnnotation:
			s.address, s.more = checkedAddresses(at, text)
			s.external = false
		case key == directAnnotation:
			s.byURL = parsed(at, text, tables.Choice("false", "true"))
		case key == colocateAnnotation:
			s.apart = parsed(at, text, tables.Choice("false", "true"))
		case key == stepsAnnotation: // accept and ignore it; only the sidecar in a Knative Service's pods uses it
		case strings.HasPrefix(key, annotationPrefix):
			all := append(slices.Collect(maps.Keys(known)), addressAnnotation, colocateAnnotation, directAnnotation)
			slices.Sort(all)
			at.problem("unknown annotation; Sidestep knows %s", strings.ReplaceAll(wordList(all, "and"), annotationPrefix, ""))
		}
	}
	if shadow := s.annotations.Shadow; shadow != "" {
		at := d.meta.annotationAt[shadowAnnotation]
		if strings.Contains(shadow, "://") {
			d.useURL(at, shadow)
		} else {
			d.useService(at, d.meta.namespace, shadow, false)
		}
		d.load.checks = append(d.load.checks, func(ix *index) {
			if _, why := ix.shadowAt(shadow, d.meta.namespace); why != nil {
				why.report(at)
			}
		})
	}
}

// parsed returns parse(text), and reports any error as a problem at the given position.
func parsed[T any](at value, text string, parse func(string) (T, error)) T {
	n, err := parse(text)
	if err != nil {
		at.problem("%v", err)
	}
	return n
}

// checkedAddress returns the scheme and host of the address s, or "" after reporting a problem. A path is not allowed, because a
// Service's address on a cluster has none.
func checkedAddress(v value, s string) string {
	if v.node == nil || s == "" {
		return ""
	}
	u, why := parseURL(s)
	if why == "" && (strings.TrimPrefix(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil) {
		why = "want http://HOST:PORT and nothing after it: a path belongs into the uri beside the ref"
	}
	if why != "" {
		v.problem("bad address %s: %s", strconv.Quote(s), why)
		return ""
	}
	return u.Scheme + "://" + u.Host
}

// parseURL parses an absolute http or https URL. If the URL is invalid, the second result says why.
func parseURL(s string) (u *url.URL, why string) {
	u, err := url.Parse(s)
	switch {
	case err != nil && strings.Contains(s, "://"):
		return nil, withoutURL(err)
	case err != nil:
		return nil, "want an absolute URL with http or https"
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, "want an absolute URL with http or https"
	case u.Hostname() == "":
		return nil, "has no host"
	}
	if p := u.Port(); p != "" {
		if n, err := strconv.ParseUint(p, 10, 16); err != nil || n == 0 {
			return nil, "port " + p + " is not one from 1 to 65535"
		}
	}
	return u, ""
}

// withoutURL returns the message of a url.Parse error without the URL that it quotes.
func withoutURL(err error) string {
	if e, ok := err.(*url.Error); ok { // no need for errors.As, because url.Parse does not wrap its error
		return e.Err.Error()
	}
	return err.Error()
}

// serviceFields returns decoders for the fields of a v1 Service's spec that are accepted but have no effect here.
func serviceFields() fields {
	fs := make(fields)
	for _, k := range []string{
		"allocateLoadBalancerNodePorts", "clusterIP", "clusterIPs", "externalIPs", "externalTrafficPolicy",
		"healthCheckNodePort", "internalTrafficPolicy", "ipFamilies", "ipFamilyPolicy", "loadBalancerClass",
		"loadBalancerIP", "loadBalancerSourceRanges", "publishNotReadyAddresses", "sessionAffinity",
		"sessionAffinityConfig", "trafficDistribution",
	} {
		fs[k] = ignored
	}
	fs["selector"] = func(v value) { v.stringMap() }
	fs["ports"] = func(v value) {
		v.list(func(item value) {
			item.object(fields{
				"name": ignored, "protocol": ignored, "appProtocol": ignored, "targetPort": ignored,
				"port":     func(v value) { v.integer(1, 65535) },
				"nodePort": func(v value) { v.integer(1, 65535) },
			})
		})
	}
	return fs
}
