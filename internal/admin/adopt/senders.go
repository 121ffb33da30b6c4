package adopt

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/sequence"
)

var (
	// routers are the kinds, apart from sources, that send to a destination. They are searched in all namespaces.
	routers = []capture.Resource{
		sequences, parallels, brokers, triggers, subscriptions,
		resource(policies.APIVersion, "EventTransform"), resource(sequence.SidestepVersion, "SidestepWorkflow"),
	}
	// workloads are the kinds that may hold a flow's URL. A cluster has many, so they are searched in the flow's namespace only.
	workloads = []capture.Resource{
		resource("apps/v1", "Deployment"), resource("apps/v1", "StatefulSet"), resource("apps/v1", "DaemonSet"),
		resource("batch/v1", "CronJob"), resource("serving.knative.dev/v1", "Service"), resource("v1", "ConfigMap"),
	}
)

// senders returns the objects and fields that name the old flow. It returns no values, as they may hold credentials.
func (m *move) senders(ctx context.Context) (found []string) {
	sources, err := m.From.EventSources(ctx)
	if err != nil {
		m.note("Not searched for senders: %v.", err)
	}
	address := m.addressPattern()
	for _, kind := range slices.Concat(sources, routers, workloads) {
		var all []object
		if m.live && slices.Contains(workloads, kind) {
			all, err = m.list(ctx, kind, m.Namespace)
		} else {
			all, err = m.listEverywhere(ctx, kind)
		}
		if err != nil {
			m.note("Not searched for senders: %s, which could not be listed.", strings.TrimSuffix(kind.Plural+"."+group(kind.APIVersion), "."))
		}
		for _, o := range all {
			if o.generated() || m.where(o) == m.old.id() || slices.Contains(m.obsolete, m.where(o)) {
				continue
			}
			visit := func(field string, v any) {
				text, _ := v.(string)
				if ref := asObject(v); address.MatchString(text) || ref.kind() != "" && m.nameInCopy(ref, o.namespace()) != "" {
					found = append(found, m.where(o)+": "+field)
				}
			}
			walk("spec", o["spec"], visit)
			walk("data", o["data"], visit)
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// addressPattern matches the old flow's URLs, which have a host of their own or a path on a shared host.
func (m *move) addressPattern() *regexp.Regexp {
	namespace := cmp.Or(regexp.QuoteMeta(m.Namespace), `[-\w]+`)
	channel, path := entrance(m.old), entrance(m.old)
	hosts := ""
	if m.old.kind() == sequence.BrokerKind {
		channel, path = (&sequence.Broker{Name: m.old.name()}).ChannelName(), m.old.name()
		hosts = "|" + regexp.QuoteMeta(m.old.name()) + "-broker-ingress" // RabbitMQ's
	}
	return regexp.MustCompile(fmt.Sprintf(`((^|[^-\w])(%s%s)(\.%s(\.[\w.]+)?)?|://[^/\s]+/%[3]s/(%s|%s))($|[^-\w.])`,
		regexp.QuoteMeta(sequence.ServiceName(channel)), hosts, namespace, regexp.QuoteMeta(path), regexp.QuoteMeta(channel)))
}

func walk(field string, v any, visit func(field string, v any)) {
	visit(field, v)
	items, _ := v.([]any)
	for i, item := range items {
		walk(fmt.Sprintf("%s[%d]", field, i), item, visit)
	}
	for key, inner := range asObject(v) {
		walk(field+"."+key, inner, visit)
	}
}

// where names an object, with its namespace if that is not the flow's.
func (m *move) where(o object) string {
	if sameNamespace(o.namespace(), m.Namespace) {
		return o.id()
	}
	return o.id() + " in " + o.namespace()
}
