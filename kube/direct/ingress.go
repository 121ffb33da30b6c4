package direct

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Annotation is set to "false" on a Knative Service that must be called by its URL. Serving copies it to the KIngress.
const Annotation = "sidestep.dev/direct"

// IngressKind is the kind of KIngresses.
var IngressKind = schema.GroupVersionKind{Group: "networking.internal.knative.dev", Version: "v1alpha1", Kind: "Ingress"}

// The kinds of the objects that Serving's autoscaler has for each revision.
var (
	AutoscalerKind = schema.GroupVersionKind{Group: "autoscaling.internal.knative.dev", Version: "v1alpha1", Kind: "PodAutoscaler"}
	MetricKind     = schema.GroupVersionKind{Group: AutoscalerKind.Group, Version: AutoscalerKind.Version, Kind: "Metric"}
)

// rule describes how requests to a set of hosts are routed.
type rule struct {
	hosts  []string
	routes []route // the first match wins
}

// route is the traffic split for requests with certain headers.
type route struct {
	match  []event.Attribute // required headers; an empty value matches any value
	splits []split
}

// split is one revision's share of a route's traffic.
type split struct {
	service string // "namespace/name"
	percent int
	headers []event.Attribute // added to requests for the revision; sorted by name
}

// spec is the known part of a KIngress's spec. The fields are described in knative.dev/networking's
// v1alpha1.IngressSpec.
type spec struct {
	HTTPOption string     `json:"httpOption"` // only affects hosts outside the cluster
	TLS        []specTLS  `json:"tls"`
	Rules      []specRule `json:"rules"`
}

type specTLS struct {
	Hosts           []string `json:"hosts"`
	SecretName      string   `json:"secretName"`
	SecretNamespace string   `json:"secretNamespace"`
}

type specRule struct {
	Hosts      []string `json:"hosts"`
	Visibility string   `json:"visibility"`
	HTTP       struct {
		Paths []specPath `json:"paths"`
	} `json:"http"`
}

type specPath struct {
	Path        string `json:"path"`
	RewriteHost string `json:"rewriteHost"`
	Headers     map[string]struct {
		Exact string `json:"exact"`
	} `json:"headers"`
	Splits        []specSplit       `json:"splits"`
	AppendHeaders map[string]string `json:"appendHeaders"`
}

type specSplit struct {
	ServiceNamespace string             `json:"serviceNamespace"`
	ServiceName      string             `json:"serviceName"`
	ServicePort      intstr.IntOrString `json:"servicePort"`
	Percent          int                `json:"percent"`
	AppendHeaders    map[string]string  `json:"appendHeaders"`
}

const (
	clusterLocal = "ClusterLocal"
	// httpPort is the plain HTTP/1.1 port of a revision's Service. Internal encryption uses 443, and HTTP/2 uses 81.
	httpPort = 80
	// servingHeaders is the prefix of Knative Serving's routing headers. A KIngress that uses any other header is not bypassed.
	servingHeaders = "knative-serving-"
)

var (
	errOptedOut = errors.New("annotation " + Annotation + " is false")
	errNotReady = errors.New("its KIngress is not ready")
	errMesh     = errors.New("it is reached through a mesh")
)

// read returns a KIngress's rules for cluster-local hosts, or the reason why those hosts cannot be called directly.
func read(u *unstructured.Unstructured) ([]rule, error) {
	switch v := u.GetAnnotations()[Annotation]; v {
	case "", "true":
	case "false":
		return nil, errOptedOut
	default:
		return nil, fmt.Errorf("annotation %s is %q: want true or false; false is taken", Annotation, v)
	}
	if err := ready(u); err != nil {
		return nil, err
	}
	text, err := json.Marshal(u.Object["spec"])
	if err != nil {
		return nil, err
	}
	var s spec
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&s); err != nil {
		return nil, fmt.Errorf("its KIngress has what is not known here: %w", err)
	}
	var out []rule
	for i := range s.Rules {
		r := &s.Rules[i]
		if r.Visibility != clusterLocal {
			continue
		}
		if slices.ContainsFunc(s.TLS, func(t specTLS) bool { return overlap(t.Hosts, r.Hosts) }) {
			return nil, errors.New("it is called with TLS within the cluster")
		}
		routes, err := r.routes(u.GetNamespace())
		if err != nil {
			return nil, err
		}
		out = append(out, rule{r.Hosts, routes})
	}
	return out, nil
}

// ready returns an error unless the ingress has applied the current KIngress.
func ready(u *unstructured.Unstructured) error {
	var status struct {
		ObservedGeneration int64 `json:"observedGeneration"`
		Conditions         []struct {
			Type   string `json:"type"`
			Status string `json:"status"`
		} `json:"conditions"`
		Private struct {
			Ingress []struct {
				MeshOnly bool `json:"meshOnly"`
			} `json:"ingress"`
		} `json:"privateLoadBalancer"`
	}
	text, err := json.Marshal(u.Object["status"])
	if err == nil {
		err = json.Unmarshal(text, &status)
	}
	if err != nil || status.ObservedGeneration != u.GetGeneration() {
		return errNotReady
	}
	for _, g := range status.Private.Ingress {
		if g.MeshOnly {
			return errMesh
		}
	}
	for _, c := range status.Conditions {
		if c.Type == "Ready" && c.Status == "True" {
			return nil
		}
	}
	return errNotReady
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(s string) bool { return slices.Contains(b, s) })
}

func (r *specRule) routes(namespace string) ([]route, error) {
	var out []route
	for i := range r.HTTP.Paths {
		p := &r.HTTP.Paths[i]
		if p.Path != "" && p.Path != "/" || p.RewriteHost != "" {
			return nil, fmt.Errorf("its KIngress goes by the path %q, or changes the host to %q", p.Path, p.RewriteHost)
		}
		var w route
		for name, m := range p.Headers {
			if name = strings.ToLower(name); !strings.HasPrefix(name, servingHeaders) {
				return nil, fmt.Errorf("its KIngress goes by the header %q", name)
			}
			w.match = append(w.match, event.Attribute{Name: name, Value: m.Exact})
		}
		slices.SortFunc(w.match, byName)
		for j := range p.Splits {
			s, err := p.split(&p.Splits[j], namespace)
			if err != nil {
				return nil, err
			}
			if len(p.Splits) == 1 {
				s.percent = 100 // a single split may omit its percentage
			}
			if s.percent > 0 {
				w.splits = append(w.splits, s)
			}
		}
		if len(w.splits) == 0 {
			return nil, errors.New("its KIngress leads nowhere")
		}
		out = append(out, w)
	}
	return out, nil
}

func (p *specPath) split(s *specSplit, namespace string) (split, error) {
	switch {
	case s.ServiceNamespace != namespace:
		return split{}, fmt.Errorf("its KIngress leads into the namespace %q", s.ServiceNamespace)
	case s.ServicePort != intstr.FromInt32(httpPort):
		return split{}, fmt.Errorf("its revision %s takes HTTP/2 or TLS: its port is %s, and not %d", s.ServiceName, s.ServicePort.String(), httpPort)
	case s.Percent < 0 || s.Percent > 100:
		return split{}, fmt.Errorf("its revision %s gets %d percent", s.ServiceName, s.Percent)
	}
	// Merge the headers that the KIngress sets on the path and on the split. Each name gets one value, because an ingress replaces
	// headers, despite the name AppendHeaders.
	all := maps.Clone(s.AppendHeaders)
	if all == nil {
		all = make(map[string]string, len(p.AppendHeaders))
	}
	for name, v := range p.AppendHeaders {
		if was, twice := all[name]; twice && was != v {
			return split{}, fmt.Errorf("its KIngress has two values for the header %q", name)
		}
		all[name] = v
	}
	out := split{service: namespace + "/" + s.ServiceName, percent: s.Percent}
	for name, v := range all {
		if name = strings.ToLower(name); !strings.HasPrefix(name, servingHeaders) || !word(name) || !word(v) {
			return split{}, fmt.Errorf("its KIngress adds the header %q", name)
		}
		out.headers = append(out.headers, event.Attribute{Name: name, Value: v})
	}
	slices.SortFunc(out.headers, byName)
	return out, nil
}

func byName(a, b event.Attribute) int { return strings.Compare(a.Name, b.Name) }

// word reports whether s is safe to use in a header. It can be strict, because Knative Serving only sends names and "true".
func word(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '.' && r != '_'
	})
}
