package capture

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence"
)

// Resource is a kind of object that events pass through, as an API server knows it.
type Resource struct{ APIVersion, Kind, Plural string }

const (
	serviceKind       = "Service"
	servingVersion    = "serving.knative.dev/v1"
	annotationPrefix  = "sidestep.dev/"
	addressAnnotation = annotationPrefix + "address"
	brokerClass       = "eventing.knative.dev/broker.class"
	kafkaOrdering     = "kafka.eventing.knative.dev/delivery.order"
)

var resources = []Resource{
	{sequence.FlowsVersion, sequence.SequenceKind, "sequences"},
	{sequence.FlowsVersion, sequence.ParallelKind, "parallels"},
	{sequence.EventingVersion, sequence.BrokerKind, "brokers"},
	{sequence.EventingVersion, sequence.TriggerKind, "triggers"},
	{sequence.MessagingVersion, sequence.ChannelKind, "channels"},
	{sequence.MessagingVersion, sequence.SubscriptionKind, "subscriptions"},
	{sequence.SidestepVersion, sequence.SidestepKind, "sidestepchannels"},
	{"v1", serviceKind, "services"},
	{servingVersion, serviceKind, "services"},
}

// Source returns the named object, or all objects of that kind in the namespace if name is empty. It returns nil if none exist.
type Source func(ctx context.Context, of Resource, namespace, name string) ([]map[string]any, error)

// Among returns a Source that searches the given objects.
func Among(objects []map[string]any) Source {
	return func(_ context.Context, of Resource, namespace, name string) (found []map[string]any, _ error) {
		for _, o := range objects {
			if textAt(o, "apiVersion") == of.APIVersion && textAt(o, "kind") == of.Kind && namespaceOf(o) == namespace &&
				(name == "" || textAt(o, "metadata", "name") == name) {
				found = append(found, o)
			}
		}
		return found, nil
	}
}

// maxObjects limits the objects captured for a flow, because each one costs a request.
const maxObjects = 500

// Flow fetches the Kubernetes objects that define a flow: the owners of the given channels ("namespace/name"), and all that they refer to.
// Secrets and cluster-only fields are stripped. The second result says which objects could not be fetched, and why.
func Flow(ctx context.Context, from Source, channels []string) (objects []map[string]any, missing []string) {
	f := &flow{from: from, known: make(map[string]bool)}
	for _, c := range channels {
		f.channel(ctx, c)
	}
	for ; len(f.wanted) > 0 && len(f.objects) < maxObjects; f.wanted = f.wanted[1:] {
		f.get(ctx, f.wanted[0])
	}
	if len(f.wanted) > 0 {
		f.missing = append(f.missing, fmt.Sprintf("objects after the first %d", maxObjects))
	}
	// Put Services last, where users can easily find and edit them.
	slices.SortStableFunc(f.objects, func(a, b map[string]any) int {
		return cmp.Compare(b2i(a["kind"] == serviceKind), b2i(b["kind"] == serviceKind))
	})
	return f.objects, f.missing
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// named identifies an object to fetch.
type named struct {
	Resource
	namespace, name string
}

func (n *named) String() string { return n.Kind + " " + n.namespace + "/" + n.name }

type flow struct {
	from    Source
	known   map[string]bool
	wanted  []named
	objects []map[string]any
	missing []string
}

// want queues an object for fetching, if it is of a kind that events pass through.
func (f *flow) want(apiVersion, kind, namespace, name string) {
	i := slices.IndexFunc(resources, func(r Resource) bool {
		return r.Kind == kind && (kind != serviceKind || r.APIVersion == apiVersion)
	})
	if i < 0 || name == "" || namespace == "" {
		return
	}
	if n := (named{resources[i], namespace, name}); !f.known[n.String()] {
		f.known[n.String()] = true
		f.wanted = append(f.wanted, n)
	}
}

// channel queues the flow that owns a channel, or the channel itself if it has no owner.
func (f *flow) channel(ctx context.Context, full string) {
	namespace, name, _ := strings.Cut(full, "/")
	if flow, kind := sequence.OwnerOf(name); flow != "" {
		f.want("", kind, namespace, flow)
		return
	}
	if strings.HasSuffix(name, sequence.SourceChannel("")) || strings.HasSuffix(name, sequence.SinkChannel("")) {
		return // a replay reads and writes no topic
	}
	// A generic Channel is backed by a SidestepChannel of the same name. Capture the Channel if it exists.
	kind := sequence.SidestepKind
	if found, err := f.ask(ctx, sequence.ChannelKind, namespace, name); err == nil && len(found) > 0 {
		kind = sequence.ChannelKind
	}
	f.want("", kind, namespace, name)
}

func (f *flow) ask(ctx context.Context, kind, namespace, name string) ([]map[string]any, error) {
	i := slices.IndexFunc(resources, func(r Resource) bool { return r.Kind == kind })
	return f.from(ctx, resources[i], namespace, name)
}

func (f *flow) get(ctx context.Context, n named) {
	found, err := f.from(ctx, n.Resource, n.namespace, n.name)
	switch {
	case n.Kind == serviceKind:
		f.objects = append(f.objects, serviceOf(n, found)) // ignore err: serviceOf needs only the Service's name
		return
	case err != nil:
		f.missing = append(f.missing, n.String()+": "+Text(err.Error()))
		return
	case len(found) == 0:
		f.missing = append(f.missing, n.String()+": there is none any more")
		return
	case !isOurs(found[0]):
		f.missing = append(f.missing, n.String()+": it is not one of Sidestep's")
		return
	}
	f.add(ctx, found[0], n.namespace)
}

// add records an object and collects the objects related to it.
func (f *flow) add(ctx context.Context, o map[string]any, namespace string) {
	f.objects = append(f.objects, Plain(o))
	f.follow(o["spec"], namespace)
	name := textAt(o, "metadata", "name")
	switch kind := textAt(o, "kind"); kind {
	case sequence.TriggerKind:
		broker, at := brokerOf(o, namespace)
		f.want("", sequence.BrokerKind, at, broker)
	case sequence.BrokerKind:
		f.all(ctx, sequence.TriggerKind, namespace, func(t map[string]any) bool {
			broker, at := brokerOf(t, namespace)
			return broker == name && at == namespace
		})
	case sequence.ChannelKind, sequence.SidestepKind:
		f.all(ctx, sequence.SubscriptionKind, namespace, func(s map[string]any) bool {
			return textAt(s, "spec", "channel", "name") == name && !isMade(s)
		})
	}
}

// all adds every object of the given kind that satisfies the predicate.
func (f *flow) all(ctx context.Context, kind, namespace string, belongs func(map[string]any) bool) {
	found, err := f.ask(ctx, kind, namespace, "")
	if err != nil {
		f.missing = append(f.missing, fmt.Sprintf("%ss of %s: %s", kind, namespace, Text(err.Error())))
		return
	}
	for _, o := range found {
		n := kind + " " + namespace + "/" + textAt(o, "metadata", "name")
		if belongs(o) && !f.known[n] && len(f.objects) < maxObjects {
			f.known[n] = true
			f.add(ctx, o, namespace)
		}
	}
}

// follow queues the objects that a value refers to.
func (f *flow) follow(value any, namespace string) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			f.follow(item, namespace)
		}
	case map[string]any:
		if kind := textAt(v, "kind"); kind != "" && textAt(v, "name") != "" {
			f.want(textAt(v, "apiVersion"), kind, cmp.Or(textAt(v, "namespace"), namespace), textAt(v, "name"))
		}
		if u, err := url.Parse(textAt(v, "uri")); err == nil {
			in, name := sequence.ServiceAt(u.Hostname())
			if _, ours := sequence.ChannelOfService(name); !ours {
				f.want("v1", serviceKind, in, name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(v)) {
			f.follow(v[name], namespace)
		}
	}
}

// brokerOf returns the name and namespace of the Broker that a Trigger refers to.
func brokerOf(trigger map[string]any, namespace string) (name, at string) {
	if ref := textAt(trigger, "spec", "brokerRef", "name"); ref != "" {
		return ref, cmp.Or(textAt(trigger, "spec", "brokerRef", "namespace"), namespace)
	}
	return cmp.Or(textAt(trigger, "spec", "broker"), "default"), namespace
}

// isOurs reports whether a flow runs on Sidestep rather than on another channel or Broker implementation.
func isOurs(o map[string]any) bool {
	template, class := textAt(o, "spec", "channelTemplate", "kind"), textAt(o, "metadata", "annotations", brokerClass)
	return (template == "" || template == sequence.SidestepKind || template == sequence.ChannelKind) && (class == "" || class == "Sidestep")
}

// isMade reports whether a Knative controller created the object, and would therefore recreate it.
func isMade(o map[string]any) bool {
	meta, _ := o["metadata"].(map[string]any)
	owners, _ := meta["ownerReferences"].([]any)
	return slices.ContainsFunc(owners, func(owner any) bool {
		of, _ := owner.(map[string]any)
		return of["controller"] == true && strings.Contains(textAt(of, "apiVersion"), "knative.dev/")
	})
}

// Plain returns a Kubernetes object without its status and generated fields, and with possible secrets masked.
func Plain(o map[string]any) map[string]any {
	meta := map[string]any{"name": textAt(o, "metadata", "name"), "namespace": namespaceOf(o)}
	if said := annotations(o); len(said) > 0 {
		meta["annotations"] = said
	}
	out := map[string]any{"apiVersion": o["apiVersion"], "kind": o["kind"], "metadata": meta}
	spec, ok := withoutSecrets("spec", o["spec"]).(map[string]any)
	if !ok {
		return out
	}
	if kind := o["kind"]; kind == sequence.ChannelKind || kind == sequence.SidestepKind {
		for _, written := range []string{"subscribers", "broker", "trigger"} { // fields that controllers write
			delete(spec, written)
		}
	}
	out["spec"] = spec
	return out
}

// annotations returns the annotations of o that Sidestep reads.
func annotations(o map[string]any) map[string]any {
	out := make(map[string]any)
	meta, _ := o["metadata"].(map[string]any)
	all, _ := meta["annotations"].(map[string]any)
	for name, value := range all {
		if strings.HasPrefix(name, annotationPrefix) || name == brokerClass || name == kafkaOrdering {
			out[name] = withoutSecrets(name, value)
		}
	}
	return out
}

// serviceOf reduces a Service to its name and Sidestep annotations, and adds an address annotation for the user to fill in. It
// drops the shadow annotations, so that a replay does not send copies of the event to a second service.
func serviceOf(n named, found []map[string]any) map[string]any {
	said := make(map[string]any)
	if len(found) > 0 {
		said = annotations(found[0])
		delete(said, annotationPrefix+"shadow")
		delete(said, annotationPrefix+"shadow-share")
	}
	if said[addressAnnotation] == nil {
		said[addressAnnotation] = ""
	}
	return map[string]any{
		"apiVersion": n.APIVersion, "kind": n.Kind,
		"metadata": map[string]any{"name": n.name, "namespace": n.namespace, "annotations": said},
	}
}

// textAt returns the text in a field, "" if there is none.
func textAt(o map[string]any, path ...string) string {
	for _, name := range path[:len(path)-1] {
		o, _ = o[name].(map[string]any)
	}
	s, _ := o[path[len(path)-1]].(string)
	return s
}

func namespaceOf(o map[string]any) string {
	return cmp.Or(textAt(o, "metadata", "namespace"), "default")
}
