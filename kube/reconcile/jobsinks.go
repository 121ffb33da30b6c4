package reconcile

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// ignoredJobSinks returns a warning for each annotated JobSink that s calls other than as its step. Dispatchers get only the annotations
// of a step's object, and all JobSinks share one Service.
func (w *work) ignoredJobSinks(ctx context.Context, s *flow.Subscription) (warnings []string) {
	byRole := map[string]*flow.Destination{"reply": s.Reply, "dead letter sink": s.DeadLetter}
	if s.Workflow != nil {
		for name, to := range s.Workflow.Targets {
			byRole["target "+name] = &to
		}
	}
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		o := &metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: "sinks.knative.dev/v1alpha1", Kind: "JobSink"}}
		if key := jobSinkAt(byRole[role]); key.Namespace == w.c.Namespace && w.stepObjects.get(ctx, key, o) && len(o.Annotations) > 0 {
			warnings = append(warnings, fmt.Sprintf("the %s, JobSink %s, is called without regard to its %s: make the JobSink the step of a Sequence, and name that instead",
				role, key.Name, strings.Join(slices.Sorted(maps.Keys(o.Annotations)), ", ")))
		}
	}
	return warnings
}

// jobSinkAt returns the JobSink that a destination leads to, or the zero key. The destination may be nil.
func jobSinkAt(to *flow.Destination) (key client.ObjectKey) {
	if to == nil {
		return key
	}
	if u, err := url.Parse(to.Target.URL); err == nil {
		if _, service := sequence.ServiceAt(u.Hostname()); service == "job-sink" {
			key.Namespace, key.Name, _ = strings.Cut(strings.Trim(u.Path, "/"), "/")
		}
	}
	return key
}
