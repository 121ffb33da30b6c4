package reconcile

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// maxTraps is the maximum number of likely mistakes listed in a condition.
const maxTraps = 4

// traps warns about likely configuration mistakes, such as a step without retries. Dispatchers log these too, but flow authors can rarely
// read those logs, so we set a condition. It covers only the mistakes that this one channel reveals.
func (w *work) traps(ctx context.Context) {
	var reason trap.Kind
	var texts []string
	add := func(k trap.Kind, text string) {
		if reason == "" {
			reason = k
		}
		texts = append(texts, text)
	}
	ofService := func(namespace, name string) map[string]string { return w.serviceAnnotations(ctx, namespace, name) }
	table, _, _ := watch.Table([]*v1alpha1.SidestepChannel{w.c}, watch.Options{Retry: 1, Anonymous: true, Annotations: ofService})
	for _, c := range table.Channels {
		for _, s := range c.Subscriptions {
			switch inner := channelAt(s.Subscriber); {
			case c.Closed, c.Draining:
				continue
			case inner == "" && s.RetryOmitted:
				add(trap.NoRetries, trap.NoRetriesText(s.Name))
			case inner != "" && !w.c.Spec.AwaitFlows && hasSuccessor(s):
				add(trap.StepsNeverRun, trap.StepsNeverRunText("the next step", true))
			}
			if s.RetryInherited {
				add(trap.RetryInherited, trap.RetryInheritedText(s.Name))
			}
			for _, text := range w.ignoredJobSinks(ctx, s) {
				add(trap.AnnotationIgnored, text)
			}
			if s.IgnoredAnnotations != "" {
				add(trap.AnnotationIgnored, s.IgnoredAnnotations)
			}
		}
	}
	for i := range w.c.Status.Positions {
		object, annotations := w.annotationsOf(ctx, &w.c.Status.Positions[i])
		if err := watch.CheckAnnotations(annotations); err != nil {
			add(trap.AnnotationUnreadable, fmt.Sprintf("%s: %.1000v", object, err))
		}
	}
	if w.c.Spec.Stream.IsSource() && w.c.Status.Backend != manifest.BackendKafka && w.settings.State.Config.NATS.Memory {
		add("StoreInMemory", "a restart of the store loses records that the source has committed: set nats: {storage: file} in config-sidestep")
	}
	if len(texts) == 0 {
		// Ignore the error: ClearCondition fails only for a condition that Ready depends on, and this is not one.
		_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionTrapFree)
		return
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionTrapFree, string(reason), "%s", strings.Join(texts[:min(len(texts), maxTraps)], ". "))
}

// annotationsOf looks up the object behind p's subscriber. It returns a description such as "Service greet", and the object's annotations.
// The annotations are nil if no such object is found in the channel's namespace.
func (w *work) annotationsOf(ctx context.Context, p *v1alpha1.Position) (object string, _ map[string]string) {
	if s := p.Step; s != nil && s.Ref != nil {
		return s.Ref.Kind + " " + s.Ref.Name, s.Annotations
	}
	namespace, name := sequence.ServiceAt(p.Subscriber.SubscriberURI.URL().Hostname())
	return "Service " + name, w.serviceAnnotations(ctx, namespace, name)
}

// serviceAnnotations returns nil for a Service of another namespace, which the channel's readers may not be allowed to see.
func (w *work) serviceAnnotations(ctx context.Context, namespace, name string) map[string]string {
	o := &metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}}
	if namespace != w.c.Namespace || !w.stepObjects.get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, o) {
		return nil
	}
	return o.Annotations
}

// channelAt returns the name of the channel that t's URL points to, or "". t may be nil.
func channelAt(t *egress.Target) string {
	if t == nil {
		return ""
	}
	u, err := url.Parse(t.URL)
	if err != nil {
		return ""
	}
	_, service := sequence.ServiceAt(u.Hostname())
	if name, ok := sequence.ChannelOfService(service); ok {
		return name
	}
	return ""
}

// hasSuccessor reports whether s replies to the next step of its Sequence.
func hasSuccessor(s *channel.Subscription) bool {
	if s.Reply == nil || s.Part.Parallel {
		return false
	}
	name := channelAt(&s.Reply.Target)
	next := sequence.PartOf(name, name)
	return next.Flow != "" && next.Flow == s.Part.Flow && next.Number == s.Part.Number+1
}
