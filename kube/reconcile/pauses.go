package reconcile

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// This file keeps paused steps paused when their Sequence is edited. A pause is an annotation on the step's channel. But channels are
// numbered, so inserting or removing a step shifts the later steps to other channels. Knative may even delete the old channel before we see
// the edit. So we keep a list of the paused steps on the first channel, and set the annotations from it after the edit. The Sequence
// delivers nothing meanwhile (see holdEdit), so no paused step is called by accident.

// pausesAnnotation holds a pauseRecord as JSON, while a step of the Sequence is paused.
const pausesAnnotation = "sidestep.dev/paused-steps"

type pauseRecord struct {
	Steps  flow.Steps `json:"steps"`
	Paused []int      `json:"paused"`
}

func (r pauseRecord) annotation() string {
	if len(r.Paused) == 0 || r.Steps == "" {
		return ""
	}
	text, _ := json.Marshal(r) // cannot fail: only a string and numbers
	return string(text)
}

// recordPauses saves which steps of a Sequence are paused, in an annotation on its first channel. It does nothing during an edit.
func (w *work) recordPauses(ctx context.Context) error {
	first, err := w.stepChannel(ctx, 0)
	if first == nil || first.Annotations[pausesAnnotation]+w.c.Annotations[adminapi.PausedAnnotation] == "" {
		return err
	}
	now, editing, err := w.readPauses(ctx)
	if now == nil || editing {
		return err
	}
	return w.annotate(ctx, first, pausesAnnotation, now.annotation())
}

// movePauses keeps the same steps paused after a Sequence is edited. A pause is an annotation on a step's channel, and an edit may give
// the step another channel. A failed call is safe to retry, because the saved list of paused steps is updated last.
func (w *work) movePauses(ctx context.Context) error {
	var was pauseRecord
	first, err := w.stepChannel(ctx, 0)
	if first == nil || json.Unmarshal([]byte(first.Annotations[pausesAnnotation]), &was) != nil || was.Steps.Len() > maxPausedSteps {
		return err
	}
	now, _, err := w.readPauses(ctx)
	if now == nil || now.Steps == was.Steps || now.Steps == "" {
		return err
	}
	now.Paused = was.Steps.PausedAfter(was.Paused, now.Steps)
	for n := range max(was.Steps.Len(), now.Steps.Len()) {
		c, paused := first, slices.Contains(now.Paused, n)
		if paused == slices.Contains(was.Paused, n) {
			continue // keep any change that a user has made during the edit
		}
		if n > 0 {
			c, err = w.stepChannel(ctx, n)
		}
		if c != nil {
			var all []string
			for i := range c.Status.Positions {
				all = append(all, channellog.NameOf(&c.Status.Positions[i].Subscriber))
			}
			err = w.annotate(ctx, c, adminapi.PausedAnnotation, adminapi.SetPaused(c.Annotations[adminapi.PausedAnnotation], all, []string{c.Name}, paused))
		}
		if err != nil {
			return err
		}
	}
	return w.annotate(ctx, first, pausesAnnotation, now.annotation())
}

// maxPausedSteps is the most steps that we accept in a pauseRecord, which comes from an annotation that users can overwrite. The engine has
// the same limit when it compares a flow's steps before and after an edit.
const maxPausedSteps = 128

// readPauses returns the steps of w.c's Sequence and which of them are paused, or nil if a step is missing. It finds the steps by
// following their reply addresses, starting at the first channel.
func (w *work) readPauses(ctx context.Context) (_ *pauseRecord, editing bool, _ error) {
	var r pauseRecord
	var addresses []string
	for n := 0; ; n++ {
		c, err := w.stepChannel(ctx, n)
		if c == nil || !c.DeletionTimestamp.IsZero() {
			return nil, false, err
		}
		i := slices.IndexFunc(c.Status.Positions, func(p v1alpha1.Position) bool {
			return p.State == v1alpha1.Active && channellog.NameOf(&p.Subscriber) == c.Name
		})
		if i < 0 {
			return nil, false, nil
		}
		s := watch.Current(c, &c.Status.Positions[i])
		editing = editing || s.Generation != c.Status.Positions[i].Subscriber.Generation
		if addresses = append(addresses, s.SubscriberURI.String()); watch.Paused(c, s) {
			r.Paused = append(r.Paused, n)
		}
		next := adminapi.NextChannel(c.Name, c.Name)
		if to := s.ReplyURI; to == nil || to.Host != sequence.Host(c.Namespace, next, w.ClusterDomain) && to.Path != "/"+watch.Key(c.Namespace, next) {
			r.Steps = flow.StepsAt(addresses...)
			return &r, editing, nil
		}
	}
}

// stepChannel returns the cached channel of step n of w.c's Sequence, or nil if there is none.
func (w *work) stepChannel(ctx context.Context, n int) (*v1alpha1.SidestepChannel, error) {
	part := sequence.PartOf(w.c.Name, w.c.Name)
	if part.Flow == "" || part.Parallel {
		return nil, nil
	}
	c := new(v1alpha1.SidestepChannel)
	if err := w.Client.Get(ctx, client.ObjectKey{Namespace: w.c.Namespace, Name: fmt.Sprintf("%s-%d", part.Flow, n)}, c); err != nil {
		return nil, client.IgnoreNotFound(err)
	}
	return c, nil
}

// annotate sets an annotation of c, or deletes it if the value is empty.
func (w *work) annotate(ctx context.Context, c *v1alpha1.SidestepChannel, key, value string) error {
	was := c.DeepCopy()
	if metav1.SetMetaDataAnnotation(&c.ObjectMeta, key, value); value == "" {
		delete(c.Annotations, key)
	}
	if maps.Equal(was.Annotations, c.Annotations) {
		return nil
	}
	if err := w.Client.Patch(ctx, c, client.MergeFromWithOptions(was, client.MergeFromWithOptimisticLock{})); err != nil {
		return fmt.Errorf("annotate channel %s: %w", c.Name, err)
	}
	return nil
}
