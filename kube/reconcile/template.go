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

// templateTimeout limits the wait for reading a channel's owner, including the cache's initial list of that kind.
const templateTimeout = 2 * time.Second

// template warns, with a condition and an event, if a channel differs from its owner's channelTemplate. They can differ because
// the API server drops misspelt fields, and because Knative applies an edited template only to new channels.
func (w *work) template(ctx context.Context) {
	owner := metav1.GetControllerOf(w.c)
	if owner == nil {
		return
	}
	reason, why, err := w.departs(ctx, owner)
	manage := w.c.Conditions()
	switch was := manage.GetCondition(v1alpha1.ConditionTemplateFollowed); {
	case err != nil:
		log.FromContext(ctx).V(1).Info("the template of a channel cannot be looked at", "error", err.Error())
	case why == "":
		_ = manage.ClearCondition(v1alpha1.ConditionTemplateFollowed)
	case was == nil || was.Message != why:
		manage.MarkFalse(v1alpha1.ConditionTemplateFollowed, reason, "%s", why)
		edited := &corev1.ObjectReference{
			APIVersion: owner.APIVersion, Kind: owner.Kind, Namespace: w.c.Namespace, Name: owner.Name, UID: owner.UID,
		}
		w.Events.Eventf(edited, w.c, warning, reason, "Reconcile", "%s", why)
	}
}

// departs compares the channel with the channelTemplate of its owner, such as a Sequence. It returns a reason and a message for a
// condition, or an empty message if they match. An owner that was never edited is fetched only once for all its channels.
func (w *work) departs(ctx context.Context, owner *metav1.OwnerReference) (reason, why string, err error) {
	gv, err := schema.ParseGroupVersion(owner.APIVersion)
	if err != nil || !strings.HasSuffix(gv.Group, "knative.dev") {
		return "", "", err
	}
	switch owner.Kind {
	case "Sequence", "Parallel", "Channel":
	default:
		return "", "", nil // other kinds have no spec.channelTemplate
	}
	ctx, cancel := context.WithTimeout(ctx, templateTimeout)
	defer cancel()
	key := types.NamespacedName{Namespace: w.c.Namespace, Name: owner.Name}
	meta := new(metav1.PartialObjectMetadata)
	meta.SetGroupVersionKind(gv.WithKind(owner.Kind))
	if err := w.Client.Get(ctx, key, meta); err != nil || meta.UID != owner.UID {
		return "", "", err
	}
	edited := meta.Generation > 1
	unknown, read := w.firstTemplate(owner.UID)
	if edited || !read {
		whole := new(unstructured.Unstructured)
		whole.SetGroupVersionKind(gv.WithKind(owner.Kind))
		if err := w.Direct.Get(ctx, key, whole); err != nil {
			return "", "", err
		}
		if kind := otherChannelKind(whole); kind != "" {
			if !w.reachable {
				return "", "", nil // the channel is in nobody's way, and ChannelServiceReady says to delete it
			}
			return v1alpha1.ReasonKindEdited, fmt.Sprintf("%s %s was edited to use %s, but SidestepChannel %s keeps the address, so senders get 503 once it has drained. %s",
				owner.Kind, owner.Name, kind, w.c.Name, undoKindEdit(w.c.Namespace, owner, v1alpha1.GroupVersion.String(), v1alpha1.Kind)), nil
		}
		if unknown = misspelt(whole); edited {
			why, err = departure(w.c, whole)
		} else {
			w.noteFirstTemplate(owner.UID, unknown)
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

// maxTemplates limits the size of Reconciler.templates. When that cache is full, it is cleared.
const maxTemplates = 50_000

// firstTemplate returns the cached warning about unknown fields in an owner's channelTemplate, and false if nothing is cached. The cache
// covers only the owner's first generation, so the result does not apply after an edit.
func (w *work) firstTemplate(owner types.UID) (unknown string, read bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	unknown, read = w.templates[owner]
	return unknown, read
}

func (w *work) noteFirstTemplate(owner types.UID, unknown string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.templates == nil || len(w.templates) >= maxTemplates {
		w.templates = make(map[types.UID]string)
	}
	w.templates[owner] = unknown
}

// replacing returns a merge patch that turns the actual value into the desired one. Removed fields are set to null.
func replacing(desired, actual any) any {
	to, isObject := desired.(map[string]any)
	from, wasObject := actual.(map[string]any)
	if !isObject || !wasObject {
		return desired
	}
	patch := maps.Clone(to)
	for field, is := range from {
		patch[field] = replacing(to[field], is)
	}
	return patch
}

// departure returns instructions for making a channel match its owner's template, or "" if it already does.
func departure(c *v1alpha1.SidestepChannel, owner *unstructured.Unstructured) (string, error) {
	desired, _, err := unstructured.NestedMap(owner.Object, "spec", "channelTemplate", "spec")
	if err != nil {
		return "", err
	}
	actual, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&c.Spec)
	if err != nil {
		return "", err
	}
	if delivery, ok := actual["delivery"].(map[string]any); ok && c.BackoffMax[""] != "" {
		delivery["backoffMax"] = c.BackoffMax[""]
	}
	change := make(map[string]any)
	for _, field := range []string{"shortCircuit", "keepDeadLetters", "retain", "maxBacklog", "carry", "awaitFlows", "deduplicate", "history", "answers", "join", "partitions", "kafka", "delivery"} {
		if field == "partitions" && c.Spec.Ordering == v1alpha1.PerKey {
			continue // a PerKey channel's partitions cannot change
		}
		if desired[field] == nil && field == "delivery" && owner.GetKind() == "Channel" {
			continue // a Channel has its own spec.delivery outside the template
		}
		if !equality.Semantic.DeepEqual(desired[field], actual[field]) {
			change[field] = replacing(desired[field], actual[field])
		}
	}
	var help []string
	what := owner.GetKind() + " " + owner.GetName()
	if len(change) > 0 {
		patch, err := json.Marshal(map[string]any{"spec": change})
		if err != nil {
			return "", err
		}
		help = append(help, fmt.Sprintf("kubectl -n %s patch sidestepchannel %s --type merge -p '%s'", c.Namespace, c.Name, patch))
	}
	if ordering := desired["ordering"]; ordering != nil && ordering != string(c.Spec.Ordering) {
		help = append(help, fmt.Sprintf("for the ordering kubectl -n %s delete sidestepchannel %s, which is drained and then made anew", c.Namespace, c.Name))
	}
	if len(help) == 0 {
		return "", nil
	}
	return fmt.Sprintf("the channelTemplate of %s was edited; Knative makes channels once, and %s stays as it was. To change it: %s",
		what, c.Name, strings.Join(help, "; ")), nil
}
