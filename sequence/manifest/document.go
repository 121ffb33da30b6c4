package manifest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/sequence"
)

// document is one YAML document that is being decoded.
type document struct {
	load *loading
	file string
	// broken is set once a problem was found in the document. listed is set if the document is an item of a List.
	broken, listed bool

	apiVersion, kind string
	meta             metadata

	workflow  *workflowFile     // nil unless the document is a workflow
	objectEnv map[string]string // spec.env of a SidestepWorkflow
}

// objectKey names an object. The API version is no part of the key.
type objectKey struct{ kind, namespace, name string }

func (k objectKey) String() string {
	return fmt.Sprintf("%s %q in namespace %q", k.kind, k.name, k.namespace)
}

// metadata is the part of an object's metadata that matters here.
type metadata struct {
	at              value
	namespace, name string
	nameAt          value
	labels          map[string]string
	annotations     map[string]string
	annotationAt    map[string]value
	stored          bool // the object has a UID, so it was exported from a cluster
}

// kindOf holds the accepted API versions and the decoder for one Kubernetes kind.
type kindOf struct {
	versions []string // accepted API versions; the first is the usual one
	decode   func(d *document, root value)
}

func kinds() map[string]kindOf {
	return map[string]kindOf{
		sequence.SequenceKind:     {[]string{sequence.FlowsVersion}, (*document).decodeSequence},
		sequence.ParallelKind:     {[]string{sequence.FlowsVersion}, (*document).decodeParallel},
		sequence.BrokerKind:       {[]string{sequence.EventingVersion}, (*document).decodeBroker},
		sequence.TriggerKind:      {[]string{sequence.EventingVersion}, (*document).decodeTrigger},
		sequence.ChannelKind:      {[]string{sequence.MessagingVersion}, (*document).decodeChannel},
		sequence.SubscriptionKind: {[]string{sequence.MessagingVersion}, (*document).decodeSubscription},
		sequence.SidestepKind:     {[]string{sequence.SidestepVersion}, (*document).decodeSidestepChannel},
		workflowObjectKind:        {[]string{sequence.SidestepVersion}, (*document).decodeWorkflowObject},
		stream.SourceKind:         {[]string{sequence.SidestepVersion}, (*document).decodeSource},
		stream.SinkKind:           {[]string{sequence.SidestepVersion}, (*document).decodeSink},
		localPodKind:              {[]string{localPodVersion}, (*document).decodeLocalPod},
		serviceKind:               {[]string{"v1", servingVersion}, (*document).decodeService},
		configMapKind:             {[]string{"v1"}, (*document).decodeConfigMap},
	}
}

const (
	serviceKind   = "Service"
	configMapKind = "ConfigMap"
	// servingVersion is the API version of a Knative Service.
	servingVersion = "serving.knative.dev/v1"
)

// decode reads a document: first its kind, then the rest.
func (d *document) decode(root value) {
	var apiVersionAt, kindAt value
	if root.node.Kind != yaml.MappingNode {
		root.problem("want an object, got %s", root.kind())
		return
	}
	root.eachFieldQuietly(func(key string, field value) {
		switch {
		case field.null():
		case key == "apiVersion":
			apiVersionAt, d.apiVersion = field, field.word("an API version")
		case key == "kind":
			kindAt, d.kind = field, field.word("a kind")
		}
	})
	if d.kind == "" && (root.has("document") || root.has("do") || root.has("specVersion")) {
		d.decodeWorkflow(root)
		return
	}
	if d.kind == "" && d.apiVersion == "" && (root.has("workflow") || root.has("cases") || root.has("$schema")) {
		return // skip workflow tests and editor schemas, which live next to their workflows
	}
	if d.kind == "" {
		if !d.broken {
			root.at("kind").problem("is required")
		}
		return
	}
	d.take(root, apiVersionAt, kindAt)
}

// take passes a document to the decoder for its kind, or skips it.
func (d *document) take(root, apiVersionAt, kindAt value) {
	if d.kind == inMemoryKind && d.apiVersion == sequence.MessagingVersion {
		d.noteInMemory(kindAt)
		d.apiVersion, d.kind = sequence.SidestepVersion, sequence.SidestepKind
	}
	k, ok := kinds()[d.kind]
	switch {
	case d.kind == listKind && d.listed:
		kindAt.problem("a List within a List") // reject nesting, because a YAML alias could make a List contain itself
	case d.kind == listKind && d.apiVersion == "v1":
		d.decodeList(root)
	case ok && slices.Contains(k.versions, d.apiVersion):
		if maker := madeBy(root); maker != "" {
			d.pass(root, "is passed over: it is made by %s", maker)
			return
		}
		if kind := foreignChannel(root); kind != "" && d.kind == sequence.SubscriptionKind {
			d.pass(root, "is passed over: its channel is a %s, which does nothing here", kind)
			return
		}
		if d.isReplaced(root) {
			return
		}
		if d.load.keep != nil {
			d.load.keep(root.node)
		}
		k.decode(d, root)
	case d.kind == sequence.CaptureKind && d.apiVersion == sequence.CaptureVersion:
		d.pass(kindAt, "is passed over: \"dispatcher standalone --replay\" runs its event")
	case ok && d.apiVersion == "":
		root.at("apiVersion").problem("is required: %s for a %s", k.versions[0], d.kind)
	case d.apiVersion == "":
		root.at("apiVersion").problem("is required")
	case foreign(d.apiVersion, d.kind):
		d.pass(kindAt, "is passed over: a %s does nothing here%s", d.kind, streamHints[d.kind])
	case ok:
		apiVersionAt.problem("want %s for a %s, got %q", orList(k.versions), d.kind, d.apiVersion)
	default:
		names := make(fields)
		for name := range kinds() {
			names[name] = nil
		}
		kindAt.problem("unknown kind %q; known are Sequence, Parallel, Broker, Trigger, Subscription, Channel, SidestepChannel, SidestepWorkflow, SidestepSource, SidestepSink, LocalPod, Service and ConfigMap%s",
			kindAt.text(), suggestion(d.kind, names))
	}
}

// listKind is the kind in which kubectl get -o yaml wraps several objects.
const listKind = "List"

// decodeList decodes each item of a List as a separate document.
func (d *document) decodeList(root value) {
	root.object(d.fields(fields{"items": func(v value) {
		v.list(func(item value) {
			item.doc = &document{load: d.load, file: d.file, listed: true}
			item.doc.decode(item)
		})
	}}))
}

// pass adds a notice, typically that part of a document is ignored. Unlike a problem, a notice does not fail the load.
func (d *document) pass(at value, format string, args ...any) {
	d.load.set.Notices = append(d.load.set.Notices,
		&Problem{File: d.file, Line: at.line, Field: at.path, Message: fmt.Sprintf(format, args...)})
}

// foreign reports whether the loader can skip objects of this kind, such as a step's Deployment. It returns false for a kind that a flow
// could depend on, and for what looks like a misspelling of a supported kind.
func foreign(apiVersion, kind string) bool {
	group, _, named := strings.Cut(apiVersion, "/")
	if !named {
		group = "" // the core API group, as in "v1"
	}
	switch group {
	case "flows.knative.dev", "messaging.sidestep.dev", "sidestep.dev":
		return false
	case "messaging.knative.dev":
		// Ignore another project's channel, such as a KafkaChannel. It becomes an error only if a flow refers to it.
		_, known := kinds()[kind]
		return strings.HasSuffix(kind, sequence.ChannelKind) && !known && !oneEdit(kind, inMemoryKind)
	case "eventing.knative.dev":
		return kind != "Broker" && kind != "Trigger"
	}
	for known, k := range kinds() {
		for _, version := range k.versions {
			of, _, _ := strings.Cut(version, "/")
			if known == kind && (group == "" || oneEdit(of, group)) || group == "" && (oneEdit(known, kind) || strings.EqualFold(known, kind)) {
				return false
			}
		}
	}
	return true
}

// madeBy returns the kind and name of the Sequence or other owner that generated the object, or "" if a person wrote it.
// Generated objects appear in exports from a cluster, and must be skipped because their owner generates them again.
func madeBy(root value) (maker string) {
	root.within("metadata", func(meta value) {
		meta.within("ownerReferences", func(owners value) {
			if owners.node.Kind != yaml.SequenceNode {
				return
			}
			for _, n := range owners.node.Content {
				var o struct {
					APIVersion string `yaml:"apiVersion"`
					Kind, Name string
					Controller bool
				}
				if n.Decode(&o) == nil && o.Controller && (strings.Contains(o.APIVersion, "knative.dev/") || slices.Contains([]string{workflowObjectKind, stream.SourceKind, stream.SinkKind}, o.Kind)) {
					maker = fmt.Sprintf("%s %q", o.Kind, o.Name)
				}
			}
		})
	})
	return maker
}

// fields returns the given decoders plus no-op decoders for the fields that all Kubernetes objects have.
func (d *document) fields(own fields) fields {
	all := fields{"apiVersion": ignored, "kind": ignored, "metadata": ignored, "status": ignored}
	for k, f := range own {
		all[k] = f
	}
	return all
}

var (
	label     = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`)
	subdomain = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
)

// nameRule is a rule of Kubernetes for names.
type nameRule struct {
	pattern *regexp.Regexp
	maxLen  int
	words   string
}

// labelName returns the rule for namespaces, and for names that become part of a host name.
func labelName() nameRule {
	return nameRule{label, 63, "at most 63 lower-case letters, digits and '-', beginning and ending with a letter or digit (DNS-1123 label)"}
}

func subdomainName() nameRule {
	return nameRule{subdomain, 253, "at most 253 lower-case letters, digits, '-' and '.', each part beginning and ending with a letter or digit (DNS-1123 subdomain)"}
}

func (r nameRule) check(v value, name string) {
	if name != "" && (len(name) > r.maxLen || !r.pattern.MatchString(name)) {
		v.problem("%q is not a valid name: want %s", v.text(), r.words)
	}
}

// decodeMeta reads an object's metadata and registers its name. Call it before decoding other fields, which need the namespace.
func (d *document) decodeMeta(root value, rule nameRule) {
	m := &d.meta
	m.namespace, m.at, m.nameAt = "default", root.at("metadata"), root.at("metadata.name")
	root.eachFieldQuietly(func(key string, field value) {
		if key != "metadata" {
			return
		}
		m.at = field
		m.nameAt = field.at("name")
		field.object(metadataFields(m, rule))
	})
	d.warnOfMisplacedAnnotations()
	d.warnOfSlipsInAnnotations()
	if m.name == "" {
		m.nameAt.problem("is required")
		return
	}
	key := objectKey{d.kind, m.namespace, m.name}
	if first, ok := d.load.declared[key]; ok {
		m.nameAt.problem("%s is declared twice; first at %s:%d", key, first.doc.file, first.line)
		return
	}
	d.load.declared[key] = m.nameAt
}

func metadataFields(m *metadata, rule nameRule) fields {
	fs := fields{
		"name": func(v value) {
			m.nameAt, m.name = v, v.str()
			rule.check(v, m.name)
		},
		"namespace": func(v value) {
			if s := v.str(); s != "" {
				m.namespace = s
				labelName().check(v, s)
			}
		},
		"labels": func(v value) { m.labels = v.stringMap() },
		"uid":    func(value) { m.stored = true },
		"annotations": func(v value) {
			m.annotations = v.stringMap()
			m.annotationAt = make(map[string]value)
			v.eachFieldQuietly(func(key string, field value) { m.annotationAt[key] = field })
		},
	}
	for _, k := range []string{
		"generateName", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp",
		"deletionGracePeriodSeconds", "ownerReferences", "finalizers", "managedFields", "selfLink",
	} {
		fs[k] = ignored
	}
	return fs
}
