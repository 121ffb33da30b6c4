package manifest

import (
	"cmp"
	"errors"
	"io"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
)

// The supported backends.
const (
	BackendEmbedded = "embedded"
	BackendNATS     = "nats"
	BackendKafka    = "kafka"
)

// The ConfigMaps that are read: Sidestep's own, and Knative's.
const (
	configName        = "config-sidestep"
	observabilityName = "config-observability"
)

// Config is the content of the ConfigMaps config-sidestep and config-observability.
type Config struct {
	// Backend is BackendEmbedded (the default), BackendNATS or BackendKafka.
	Backend string
	// Namespaces overrides Backend for individual namespaces.
	Namespaces map[string]string
	NATS       NATS
	Kafka      Kafka
	ClaimCheck ClaimCheck
	Dispatch   Dispatch
	// DeadLetters limits the storage for events that failed permanently and have no dead letter sink.
	DeadLetters flow.DeadLetterLimits
	// RetainBytes limits the delivered events kept for one subscription, if its channel retains them.
	// 0: channel.DefaultRetainBytes.
	RetainBytes int64
	Quotas      Quotas
	History     History
	RunHistory  RunHistory
	Dispatchers Dispatchers
	Tracing     Tracing
	Streams     Streams `json:",omitzero"`
}

// History is the "history" section of config-sidestep. It limits each dispatcher's in-memory record of recent events. In both fields, zero
// means unset, so the default applies. An explicit 0 in the file is stored as a negative value, and means "keep none".
type History struct {
	MaxBytes int64
	// Sample is the fraction, up to 1, of successful events whose history is kept longer than that of the other successful events.
	Sample float64
}

// Quotas is the "quotas" section of config-sidestep: how many bytes each namespace may store in logs and in large payloads. Zero means the
// default, which stops a namespace when its usage equals the remaining free space. That default applies only if the free space is known and
// there are several namespaces. An explicit 0 in the file is stored as a negative value, and means no limit.
type Quotas struct {
	Log, Payloads int64
}

// Tracing is the tracing part of config-observability: see internal/dispatcher/telemetry.
type Tracing struct {
	Protocol, Endpoint string
	SamplingRate       float64
}

// Dispatch is the section dispatch of config-sidestep.
type Dispatch struct {
	// MaxInFlight limits the records in flight for each subscription. Zero means the engine's default.
	MaxInFlight int
	// ByteBudget limits the bytes of events in memory. Zero means the engine's default.
	ByteBudget int64
	// DiskBudget limits the bytes of large data buffered on disk between steps. See channel.Tuning.
	DiskBudget int64
	// ShortCircuit is the default for channels without spec.shortCircuit. The value channel.Unsaid means unset.
	ShortCircuit flow.ShortCircuit
	// Retry is the number of retries for steps without a delivery spec; see Retries. Zero means unset, so DefaultRetry applies. An
	// explicit 0 in the file is stored as a negative value, and means no retries.
	Retry int
	// CheckpointAfter is how long consecutive steps may run before their progress is stored. Zero means unset, so the engine's default
	// applies. An explicit 0s in the file becomes a negative value, and means after every step.
	CheckpointAfter time.Duration
	// Partitions is the default number of partitions for new channels. Zero means one.
	Partitions int
	// MaxBacklog is the default backlog limit: a channel rejects new events when its slowest subscription is this many events
	// behind. Zero means no limit.
	MaxBacklog int64
	// NoAnswers means that by default, senders cannot wait for a flow's result. A channel can override this with spec.answers.
	NoAnswers bool
	// Routing is the load balancing policy among pods that run the same steps.
	Routing balance.Policy
	// ByURL makes calls go to a Service's URL, instead of to a pod that Sidestep chooses.
	ByURL bool
	// DrainOnDelete is how long a removed channel or subscription may drain.
	DrainOnDelete time.Duration
	// WaitForStore makes a flow's steps wait until their event is stored. It matters only for the embedded store with "nats.sync: always",
	// where steps may otherwise start while the write is in progress.
	WaitForStore bool
	// Direct bypasses the gateway, where possible, when calling steps that are Knative Services.
	Direct bool
	// PastGuards lets Direct bypass the gateway even if that may skip the gateway's authorization checks.
	PastGuards bool
	// NoWake turns off the early start of steps that have scaled to zero. They then start only when an event reaches them.
	NoWake bool
	// AnswerURL is the base of the callback URLs to which steps post answers after responding with 202. It has no trailing slash. "" means
	// the dispatchers' own address.
	AnswerURL string
}

// NeedRestart compares c with an earlier configuration, and returns the changed keys that take effect only after a restart.
// Changing the address of a broker or store needs no restart. Changing its other settings does, because they are read only when
// it is opened.
func (c *Config) NeedRestart(was *Config) (keys []string) {
	note := func(key string, same bool) {
		if !same {
			keys = append(keys, key)
		}
	}
	for _, kind := range c.Backends() {
		key := BackendNATS // the embedded backend is also configured under the key "nats"
		if kind == BackendKafka {
			key = BackendKafka
		}
		if slices.Contains(was.Backends(), kind) && !slices.Contains(keys, key) {
			note(key, c.usedAlike(kind, was))
		}
	}
	note("claim-check.ttl", was.ClaimCheck.TTL == c.ClaimCheck.TTL)
	note("claim-check.maxStructuredBytes", was.ClaimCheck.MaxStructuredBytes == c.ClaimCheck.MaxStructuredBytes)
	note("dispatch.maxInFlight", was.Dispatch.MaxInFlight == c.Dispatch.MaxInFlight)
	note(observabilityName, was.Tracing == c.Tracing)
	return keys
}

// usedAlike compares one backend's settings in c with an earlier configuration, and returns true if no restart is needed. A new address or
// new Secrets need none, because the backend is then reopened.
func (c *Config) usedAlike(kind string, was *Config) bool {
	switch kind {
	case BackendKafka:
		k, l := was.Kafka, c.Kafka
		if !sameServers(k.Brokers, l.Brokers) || k.TopicTemplate != l.TopicTemplate {
			return true
		}
		k.Brokers, k.SASL.Secret, k.TLSSecret = l.Brokers, l.SASL.Secret, l.TLSSecret
		return reflect.DeepEqual(k, l)
	case BackendNATS:
		a, b := was.NATS, c.NATS
		if !sameServers(strings.Split(a.URL, ","), strings.Split(b.URL, ",")) || a.Domain != b.Domain || a.APIPrefix != b.APIPrefix {
			return true
		}
		a.URL, a.Secret = b.URL, b.Secret
		return reflect.DeepEqual(a, b)
	default: // embedded: only its storage settings matter
		a, b := was.NATS, c.NATS
		return a.Memory == b.Memory && a.SyncAlways == b.SyncAlways && a.SyncInterval == b.SyncInterval
	}
}

// sameServers reports whether two lists name the same servers, in any order.
func sameServers(a, b []string) bool {
	sorted := func(list []string) []string {
		list = slices.Clone(list)
		for i := range list {
			list[i] = strings.TrimSpace(list[i])
		}
		slices.Sort(list)
		return list
	}
	return slices.Equal(sorted(a), sorted(b))
}

// Tuning returns the settings that a running Dispatcher applies.
func (c *Config) Tuning() flow.Tuning {
	return flow.Tuning{
		ByteBudget: c.Dispatch.ByteBudget, DiskBudget: c.Dispatch.DiskBudget, CheckpointAfter: c.Dispatch.CheckpointAfter,
		Threshold: int(c.ClaimCheck.Threshold), MaxEventBytes: c.ClaimCheck.MaxEventBytes, LinkTTL: c.ClaimCheck.LinkTTL,
		DeadLetters: c.DeadLetters, RetainBytes: c.RetainBytes,
		LogQuota: c.Quotas.Log, PayloadQuota: c.Quotas.Payloads, AnswerBase: c.Dispatch.AnswerURL, NoWake: c.Dispatch.NoWake,
	}
}

// DefaultRetry is the default number of retries. It is enough to outlast a rollout: with the default backoff, the last attempt
// comes 13 minutes after the first.
const DefaultRetry = 20

// Retries returns the number of retries for a step without a delivery spec.
func (d *Dispatch) Retries() int { return max(0, cmp.Or(d.Retry, DefaultRetry)) }

func defaultConfig() Config {
	return Config{
		Backend: BackendEmbedded, ClaimCheck: defaultClaimCheck(),
		Dispatch: Dispatch{DrainOnDelete: 30 * time.Second, ShortCircuit: flow.Unsaid, Direct: true},
	}
}

// decodeConfigMap reads config-sidestep or config-observability, and skips other ConfigMaps.
func (d *document) decodeConfigMap(root value) {
	if name := nameOf(root); name != "" && name != configName && name != observabilityName {
		if at := root.at("metadata.name"); !oneEdit(name, configName) && !oneEdit(name, observabilityName) {
			d.pass(root, "is passed over: the ConfigMap %q is not one of Sidestep's", name)
		} else {
			at.problem("the ConfigMaps that are read are %s and %s, got %q", configName, observabilityName, name)
		}
		return
	}
	d.decodeMeta(root, subdomainName())
	decode := d.decodeConfig
	if d.meta.name == observabilityName {
		decode = d.decodeObservability
	}
	// There may be only one of each ConfigMap, across all namespaces.
	first, twice := d.load.configs[d.meta.name]
	if twice {
		d.meta.nameAt.problem("there is another %s at %s:%d", d.meta.name, first.doc.file, first.line)
		return
	}
	d.load.configs[d.meta.name] = d.meta.nameAt
	decode(root)
}

// nameOf returns an object's name, and reports no problems.
func nameOf(root value) (name string) {
	root.within("metadata", func(meta value) {
		meta.within("name", func(v value) { name = v.node.Value })
	})
	return name
}

func (d *document) decodeConfig(root value) {
	c := &d.load.set.Config
	chosen := make(map[string]value)
	root.object(d.fields(fields{
		"immutable": ignored,
		"data": func(v value) {
			v.object(fields{
				"_example":    ignored, // Knative's ConfigMaps keep their documentation under this key
				"backend":     func(v value) { c.Backend = backend(v); chosen[c.Backend] = v },
				"nats":        func(v value) { v.embedded(func(v value) { c.NATS = nats(v) }) },
				"kafka":       func(v value) { v.embedded(func(v value) { c.Kafka = kafka(v) }) },
				"claim-check": func(v value) { v.embedded(func(v value) { claimCheck(v, &c.ClaimCheck) }) },
				"dispatch":    func(v value) { v.embedded(func(v value) { dispatch(v, &c.Dispatch) }) },
				"dead-letters": func(v value) {
					v.embedded(func(v value) { deadLetters(v, &c.DeadLetters) })
				},
				"dispatchers": func(v value) {
					v.embedded(func(v value) { dispatchers(v, &c.Dispatchers) })
				},
				"delivered": func(v value) {
					v.embedded(func(v value) {
						v.object(fields{"maxBytes": func(v value) { c.RetainBytes = byteCount(v, minDeadLetterBytes) }})
					})
				},
				"quotas":      func(v value) { v.embedded(func(v value) { quotas(v, &c.Quotas) }) },
				"streams":     func(v value) { v.embedded(func(v value) { streamSettings(v, &c.Streams) }) },
				"history":     func(v value) { v.embedded(func(v value) { history(v, &c.History) }) },
				"run-history": func(v value) { v.embedded(func(v value) { runHistory(v, &c.RunHistory) }) },
				"namespaces":  func(v value) { v.embedded(func(v value) { c.Namespaces = namespaces(v, chosen) }) },
			})
		},
	}))
	if !d.broken {
		c.backends(chosen)
	}
}

// backend returns the chosen backend. If v is invalid, it reports a problem and returns the default.
func backend(v value) string {
	return cmp.Or(v.oneOf(BackendEmbedded, BackendNATS, BackendKafka), BackendEmbedded)
}

func namespaces(v value, chosen map[string]value) map[string]string {
	all := make(map[string]string)
	v.eachField(func(key string, ns value) {
		labelName().check(ns, key)
		ns.object(fields{"backend": func(v value) {
			all[key] = backend(v)
			if _, known := chosen[all[key]]; !known {
				chosen[all[key]] = v
			}
		}})
	})
	return all
}

// baseURL reads a URL that paths are appended to.
func baseURL(v value) string {
	text := v.word("a URL")
	if text == "" {
		return ""
	}
	u, why := parseURL(text)
	if why == "" && (strings.ContainsAny(text, "?#") || u.User != nil) {
		why = "want https://HOST or https://HOST/PATH, and nothing else"
	}
	if why != "" {
		v.problem("%s", why)
		return ""
	}
	return strings.TrimRight(u.String(), "/")
}

func dispatch(v value, d *Dispatch) {
	v.object(fields{
		"maxInFlight": func(v value) { d.MaxInFlight = int(v.integer(1, 65536)) },
		"diskBudget":  func(v value) { d.DiskBudget = cmp.Or(byteCount(v, 0), -1) },
		"byteBudget":  func(v value) { d.ByteBudget = byteCount(v, 1<<20) },
		"routing":     func(v value) { d.Routing = routing(v) },
		"choosePods":  func(v value) { d.ByURL = !v.boolean() },
		"partitions":  func(v value) { d.Partitions = int(v.integer(1, maxPartitions)) },
		"maxBacklog":  func(v value) { d.MaxBacklog = v.integer(0, math.MaxInt64) },
		"answers":     func(v value) { d.NoAnswers = !v.boolean() },
		"wake":        func(v value) { d.NoWake = !v.boolean() },
		"shortCircuit": func(v value) {
			d.ShortCircuit = tables.ShortCircuit(v.oneOf("Colocated", "Always", "Never"))
		},
		"retry": func(v value) {
			if d.Retry = int(v.integer(0, maxRetry)); d.Retry == 0 {
				d.Retry = -1
			}
		},
		"checkpointAfter": func(v value) {
			if d.CheckpointAfter = goDuration(v, 0); d.CheckpointAfter == 0 {
				d.CheckpointAfter = -1
			}
		},
		"answerURL":     func(v value) { d.AnswerURL = baseURL(v) },
		"drainOnDelete": func(v value) { d.DrainOnDelete = goDuration(v, 0) },
		"whileStoring":  func(v value) { d.WaitForStore = v.oneOf("begin", "wait") == "wait" },
		"knativeServices": func(v value) {
			way := v.oneOf("unguarded", "direct", "gateway")
			d.Direct, d.PastGuards = way != "gateway", way == "direct"
		},
	})
}

const (
	maxRetry = 1_000_000
	// minDeadLetterBytes is enough for a few events of typical size.
	minDeadLetterBytes = 1 << 20
)

// deadLetters reads the "dead-letters" section of config-sidestep.
func deadLetters(v value, l *flow.DeadLetterLimits) {
	v.object(fields{
		"keep":     func(v value) { l.Keep = keepFor(v) },
		"maxBytes": func(v value) { l.Bytes = byteCount(v, minDeadLetterBytes) },
	})
}

// keepFor reads a retention time. It returns -1 for 0s, which means "keep nothing".
func keepFor(v value) time.Duration {
	if d := goDuration(v, 0); d > 0 {
		return d
	}
	return -1
}

// quotas reads the section quotas of config-sidestep.
func quotas(v value, q *Quotas) {
	bytes := func(to *int64) func(value) {
		return func(v value) {
			if *to = byteCount(v, 0); *to == 0 {
				*to = -1
			}
		}
	}
	v.object(fields{"log": bytes(&q.Log), "payloads": bytes(&q.Payloads)})
}

// history reads the section history of config-sidestep.
func history(v value, h *History) {
	v.object(fields{
		"maxBytes": func(v value) { h.MaxBytes = historyBytes(v) },
		"sample": func(v value) {
			if h.Sample = share(v); h.Sample == 0 {
				h.Sample = -1
			}
		},
	})
}

func routing(v value) balance.Policy {
	// Ignore the error: oneOf reports an unknown value itself, and p is then the default policy.
	p, _ := balance.ParsePolicy(v.oneOf("least-request", "round-robin", "weighted", "maglev"))
	return p
}

// secret returns a decoder for a field that names a Secret in Sidestep's namespace. Secrets cannot be read outside a cluster, so there the
// decoder reports a problem. The files argument names the settings that the user should use instead.
func secret(to *string, files string) func(value) {
	return func(v value) {
		if !v.doc.load.secrets {
			v.problem("a Secret cannot be read here; use %s", files)
			return
		}
		if *to = v.str(); isString(v.node) {
			subdomainName().check(v, *to)
		}
	}
}

func unavailable(why string) func(value) {
	return func(v value) { v.problem("%s", why) }
}

// embedded parses the string v as YAML. Problems get their exact line in the file only if the string is a literal block (|).
func (v value) embedded(decode func(value)) {
	text := v.word("text: put a | after the colon")
	if !isString(v.node) {
		return
	}
	inner := v
	inner.offset = v.line - 1
	if v.node.Style&yaml.LiteralStyle != 0 {
		inner.offset = v.line // the text begins on the line after the '|'
	}
	decoder := yaml.NewDecoder(strings.NewReader(text))
	var node, more yaml.Node
	err := decoder.Decode(&node)
	if errors.Is(err, io.EOF) {
		return
	}
	if err == nil {
		err = decoder.Decode(&more)
		if err == nil {
			v.problem("want one YAML document, got several")
			return
		}
	}
	if !errors.Is(err, io.EOF) {
		p := syntaxProblem(v.doc.file, text, err)
		inner.line = v.line
		if p.Line > 0 {
			inner.line = p.Line + inner.offset
		}
		inner.problem("%s", p.Message)
		return
	}
	if _, wrong, why := new(aliases).size(&node); wrong != nil {
		inner.of(wrong).problem("%s", why)
	} else if node.Kind == yaml.DocumentNode && len(node.Content) > 0 {
		decode(inner.of(node.Content[0]))
	}
}

// goDuration reads a duration as ParseDuration does. If v is invalid, it reports a problem and returns the minimum.
func goDuration(v value, minimum time.Duration) time.Duration {
	if v.node.Kind != yaml.ScalarNode {
		v.problem("%v, got %s", notation.ErrGoDuration, v.kind())
		return minimum
	}
	v.slip(notation.MonthWarning(v.node.Value))
	d, err := ParseDuration(v.node.Value)
	switch {
	case err != nil && strings.Trim(v.node.Value, "0123456789.") == "":
		v.problem("%v, at least %v, got %s: name the unit", notation.ErrGoDuration, minimum, v.kind())
	case err != nil && !errors.Is(err, notation.ErrGoDuration):
		v.problem("%v", err)
	case err != nil || d < minimum:
		v.problem("%v, at least %v, got %q", notation.ErrGoDuration, minimum, v.text())
	default:
		return d
	}
	return minimum
}

// byteCount reads a number of bytes as ParseBytes does.
func byteCount(v value, minimum int64) int64 {
	if v.node.Kind != yaml.ScalarNode {
		v.problem("%v, got %s", errQuantity, v.kind())
		return minimum
	}
	n, err := ParseBytes(v.node.Value)
	switch {
	case err != nil:
		v.problem("%v, got %q", err, v.text())
	case n < minimum:
		v.problem("%v, at least %d, got %q", errQuantity, minimum, v.text())
	default:
		return n
	}
	return minimum
}
