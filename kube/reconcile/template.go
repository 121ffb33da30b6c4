package reconcile

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// templateTimeout bounds the wait for the first list of a kind of makers.
const templateTimeout = 2 * time.Second

// template reports differences between a channel and the channelTemplate of its maker, in a condition and in an
// event on the maker. The API server drops misspelt fields, and Knative applies an edited template to new
// channels alone.
func (w *work) template(ctx context.Context) {
	maker := metav1.GetControllerOf(w.c)
	if maker == nil {
		return
	}
	reason, why, err := w.departs(ctx, maker)
	manage := w.c.Conditions()
	switch was := manage.GetCondition(v1alpha1.ConditionTemplateFollowed); {
	case err != nil:
		log.FromContext(ctx).V(1).Info("the template of a channel cannot be looked at", "error", err.Error())
	case why == "":
		_ = manage.ClearCondition(v1alpha1.ConditionTemplateFollowed)
	case was == nil || was.Message != why:
		manage.MarkFalse(v1alpha1.ConditionTemplateFollowed, reason, "%s", why)
		edited := &corev1.ObjectReference{
			APIVersion: maker.APIVersion, Kind: maker.Kind, Namespace: w.c.Namespace, Name: maker.Name, UID: maker.UID,
		}
		w.Events.Eventf(edited, w.c, warning, reason, "Reconcile", "%s", why)
	}
}

// departs returns how a channel differs from its maker's template, "" if it does not, and a reason for the
// condition. A maker that was never edited is read once for all its channels.
func (w *work) departs(ctx context.Context, maker *metav1.OwnerReference) (reason, why string, err error) {
	gv, err := schema.ParseGroupVersion(maker.APIVersion)
	if err != nil || !strings.HasSuffix(gv.Group, "knative.dev") {
		return "", "", err
	}
	switch maker.Kind {
	case "Sequence", "Parallel", "Channel":
	default:
		return "", "", nil // other makers have their template elsewhere
	}
	ctx, cancel := context.WithTimeout(ctx, templateTimeout)
	defer cancel()
	key := types.NamespacedName{Namespace: w.c.Namespace, Name: maker.Name}
	meta := new(metav1.PartialObjectMetadata)
	meta.SetGroupVersionKind(gv.WithKind(maker.Kind))
	if err := w.Client.Get(ctx, key, meta); err != nil || meta.UID != maker.UID {
		return "", "", err
	}
	edited := meta.Generation > 1
	unknown, read := w.firstTemplate(maker.UID)
	if edited || !read {
		whole := new(unstructured.Unstructured)
		whole.SetGroupVersionKind(gv.WithKind(maker.Kind))
		if err := w.Direct.Get(ctx, key, whole); err != nil {
			return "", "", err
		}
		if unknown = misspelt(whole); edited {
			why, err = departure(w.c, whole)
		} else {
			w.noteFirstTemplate(maker.UID, unknown)
		}
	}
	switch {
	case unknown == "":
		return "TemplateEdited", why, err
	case why != "":
		unknown += "; and " + why
	}
	return "UnknownField", unknown, err
}

// mostTemplates limits how many makers are remembered. Beyond it all are forgotten, and read again when they
// are needed.
const mostTemplates = 50_000

// firstTemplate returns the message about misspelt fields in the template of a maker that was never edited.
// read is false if that maker has yet to be read.
func (w *work) firstTemplate(maker types.UID) (unknown string, read bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	unknown, read = w.templates[maker]
	return unknown, read
}

func (w *work) noteFirstTemplate(maker types.UID, unknown string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.templates == nil || len(w.templates) >= mostTemplates {
		w.templates = make(map[types.UID]string)
	}
	w.templates[maker] = unknown
}

// replacing returns the merge patch that turns has into wants. Fields that wants lacks are null.
func replacing(wants, has any) any {
	to, isObject := wants.(map[string]any)
	from, wasObject := has.(map[string]any)
	if !isObject || !wasObject {
		return wants
	}
	patch := maps.Clone(to)
	for field, is := range from {
		patch[field] = replacing(to[field], is)
	}
	return patch
}

// departure compares a channel with its maker's template.
func departure(c *v1alpha1.SidestepChannel, maker *unstructured.Unstructured) (string, error) {
	wants, _, err := unstructured.NestedMap(maker.Object, "spec", "channelTemplate", "spec")
	if err != nil {
		return "", err
	}
	has, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&c.Spec)
	if err != nil {
		return "", err
	}
	if delivery, ok := has["delivery"].(map[string]any); ok && c.BackoffMax[""] != "" {
		delivery["backoffMax"] = c.BackoffMax[""]
	}
	change := make(map[string]any)
	for _, field := range []string{"shortCircuit", "keepDeadLetters", "retain", "maxBacklog", "carry", "awaitFlows", "deduplicate", "history", "answers", "join", "partitions", "kafka", "delivery"} {
		if field == "partitions" && c.Spec.Ordering == v1alpha1.PerKey {
			continue // they cannot change
		}
		if wants[field] == nil && field == "delivery" && maker.GetKind() == "Channel" {
			continue // it has a delivery of its own beside the template's
		}
		if !equality.Semantic.DeepEqual(wants[field], has[field]) {
			change[field] = replacing(wants[field], has[field])
		}
	}
	var help []string
	what := maker.GetKind() + " " + maker.GetName()
	if len(change) > 0 {
		patch, err := json.Marshal(map[string]any{"spec": change})
		if err != nil {
			return "", err
		}
		help = append(help, fmt.Sprintf("kubectl -n %s patch sidestepchannel %s --type merge -p '%s'", c.Namespace, c.Name, patch))
	}
	if ordering := wants["ordering"]; ordering != nil && ordering != string(c.Spec.Ordering) {
		help = append(help, fmt.Sprintf("for the ordering kubectl -n %s delete sidestepchannel %s, which is drained and then made anew", c.Namespace, c.Name))
	}
	if len(help) == 0 {
		return "", nil
	}
	return fmt.Sprintf("the channelTemplate of %s was edited; Knative makes channels once, and %s stays as it was. To change it: %s",
		what, c.Name, strings.Join(help, "; ")), nil
}
