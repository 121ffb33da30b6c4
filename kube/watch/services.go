package watch

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	toolscache "k8s.io/client-go/tools/cache"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// These annotations on a Service configure how its steps are called.
const (
	// RepeatableAnnotation is "false" if Sidestep must avoid calling the steps twice for one event.
	RepeatableAnnotation = "sidestep.dev/repeatable"
	// InFlightAnnotation limits the concurrent calls to all of a Service's steps. RateAnnotation limits the calls per second.
	InFlightAnnotation = "sidestep.dev/max-in-flight"
	RateAnnotation     = "sidestep.dev/rate"
	// LateAnnotation is how long a step may take to answer asynchronously, by posting to the link that came with the event.
	LateAnnotation = "sidestep.dev/answers-within"
	// ShadowAnnotation names another Service of the namespace, or a URL, that gets the same events.
	ShadowAnnotation = "sidestep.dev/shadow"
	// ShadowShareAnnotation is the fraction of events that the shadow receives.
	ShadowShareAnnotation = "sidestep.dev/shadow-share"
)

const defaultDomain = "cluster.local"

// Limits holds the call limits of a Service's steps.
type Limits struct {
	// MaxInFlight and Rate have the same meaning as in egress.Target.
	MaxInFlight int
	Rate        float64
	// Elsewhere is true if another dispatcher enforces these limits. Only that dispatcher may call the steps.
	Elsewhere bool
}

// service is the parsed annotations of one Service.
type service = tables.Annotations

// KeepServices returns a cache transform for Services. It keeps the same fields as the given transform, plus the annotations and
// labels that a Watcher reads.
func KeepServices(keep toolscache.TransformFunc) toolscache.TransformFunc {
	known := new(service).Fields()
	return func(object any) (any, error) {
		s, ok := object.(*corev1.Service)
		if !ok {
			return keep(object)
		}
		said := make(map[string]string)
		for key := range known {
			if says, ok := s.Annotations[key]; ok {
				said[key] = says
			}
		}
		out, err := keep(object)
		if kept, ok := out.(*corev1.Service); ok {
			if key := tables.FunctionLabel(s.Labels); key != "" {
				metav1.SetMetaDataLabel(&kept.ObjectMeta, key, s.Labels[key])
			}
		}
		if kept, ok := out.(*corev1.Service); ok && len(said) > 0 {
			for key, says := range kept.Annotations {
				said[key] = says
			}
			kept.Annotations = said
		}
		return out, err
	}
}

// setService stores a Service's Sidestep annotations, and reports whether they changed. Services are often updated for other
// reasons, and such updates should not rebuild the table.
func (w *Watcher) setService(key string, object any) (news bool) {
	var now service
	if s, ok := object.(*corev1.Service); ok {
		var err error
		if now, err = readAnnotations(s.Annotations); err != nil {
			w.Logger.Warn("an annotation cannot be used", "service", key, "error", err)
		}
		now.Function = tables.FunctionLabel(s.Labels) != ""
		if s.Labels[sequence.RouteLabel] != "" {
			now.OfKnativeService()
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	news = now != w.services[key]
	if now == (service{}) {
		delete(w.services, key)
	} else {
		w.services[key] = now
	}
	return news
}

// readAnnotations parses a step's annotations. It replaces each invalid value with the safest one, and reports that in the error.
func readAnnotations(says map[string]string) (s service, bad error) {
	if len(says) == 0 {
		return s, nil
	}
	fields := s.Fields()
	for _, name := range slices.Sorted(maps.Keys(says)) {
		field, known := fields[name]
		if !known || says[name] == "" {
			continue
		}
		if err := field.Read(says[name]); err != nil {
			_ = field.Read(field.Careful) // the fallback value always parses
			bad = errors.Join(bad, fmt.Errorf("annotation %s: %w; %s is taken", name, err, field.Careful))
		}
	}
	if s.Shadow != "" && !isShadow(s.Shadow) {
		bad = errors.Join(bad, fmt.Errorf("annotation %s: want the name of a Service in the namespace, or a URL with http or https, got %q; no shadow is taken",
			ShadowAnnotation, egress.Display(s.Shadow)))
		s.Shadow = ""
	}
	return s, bad
}

// CheckAnnotations returns an error that names a step's invalid annotations, and the values that are used instead.
func CheckAnnotations(all map[string]string) error {
	_, err := readAnnotations(all)
	return err
}

// isShadow reports whether text is a valid value for ShadowAnnotation: a Service name, or an HTTP or HTTPS URL.
func isShadow(text string) bool {
	if !strings.Contains(text, "://") {
		return len(validation.IsDNS1035Label(text)) == 0
	}
	u, err := url.Parse(text)
	return err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https")
}

// services is a snapshot of the Services' step settings, used to build one table. The zero value is empty.
type services struct {
	byHost map[string]tables.Step
	domain string
	leads  func(key string) bool
}

// askServices stores a snapshot of the Services' current annotations in o.
func (w *Watcher) askServices(o *Options) {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := services{byHost: make(map[string]tables.Step, 3*len(w.services)), domain: strings.ToLower(o.ClusterDomain), leads: w.Leads}
	for key, a := range w.services {
		namespace, name, _ := strings.Cut(key, "/")
		s, base := all.step(namespace, name, a), name+"."+namespace
		all.byHost[base], all.byHost[base+".svc"], all.byHost[all.host(namespace, name)] = s, s, s
	}
	o.services = all
}

func (all *services) host(namespace, name string) string {
	return name + "." + namespace + ".svc." + cmp.Or(all.domain, defaultDomain)
}

// step converts an object's annotations to step settings. A shadow (a second service, called for comparison) may be given as a Service
// name, which is expanded to a host name.
func (all *services) step(namespace, name string, a service) tables.Step {
	if a.Shadow != "" && !strings.Contains(a.Shadow, "://") {
		a.Shadow = all.host(namespace, a.Shadow)
	}
	if !a.Limited() {
		return tables.Step{Annotations: a}
	}
	return tables.Step{Annotations: a, LimitedBy: Key(namespace, name), Elsewhere: all.leads != nil && !all.leads(Key(namespace, name))}
}

// at returns the step settings of the Service at address.
func (all *services) at(address string) tables.Step {
	if len(all.byHost) == 0 {
		return tables.Step{}
	}
	return all.byHost[strings.ToLower(parseURL(address).Hostname())]
}

// stepOf returns a step's settings from the annotations of the object in its subscriber.ref. The error reports invalid annotations.
func (all *services) stepOf(namespace string, object *v1alpha1.Step) (tables.Step, error) {
	a, err := readAnnotations(object.Annotations)
	if in, name := sequence.ServiceAt(parseURL(object.URL).Hostname()); in != namespace || name != object.Ref.Name {
		a.LimitKey = Key(namespace, object.Ref.Name) // key the limit by the object's name, as the URL's host does not identify the object
	}
	if strings.HasPrefix(object.Ref.APIVersion, "serving.knative.dev/") {
		a.OfKnativeService()
	}
	a.Function = all.at(object.URL).Function // Knative copies a Knative Service's labels to the Service at its address
	a.IDPerLink = a.AnswersWithin > 0 && object.Ref.Kind == "JobSink"
	return all.withShadow(all.step(namespace, object.Ref.Name, a), object.URL), err
}

// withShadow fills in the URL and limits of the shadow, a service that gets copies of the step's events. The given address is the
// step's own URL.
func (all *services) withShadow(s tables.Step, address string) tables.Step {
	if s.ShadowURL = s.Shadow; s.Shadow != "" && !strings.Contains(s.Shadow, "://") {
		// The annotation names a Service instead of a URL. Take the scheme and port from the step's own URL.
		u := parseURL(address)
		s.ShadowURL = u.Scheme + "://" + strings.TrimSuffix(s.Shadow+":"+u.Port(), ":")
	}
	shadow := all.at(s.ShadowURL)
	if s.OfShadow = shadow.Annotations; shadow.Elsewhere && !s.Limited() {
		s.ShadowURL = "" // skip the shadow, because only the dispatcher that enforces its limits may call it
	}
	return s
}

// parseURL returns an empty URL for an invalid address.
func parseURL(address string) *url.URL {
	u, _ := url.Parse(address)
	return cmp.Or(u, new(url.URL))
}
