package watch

import (
	"time"

	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// EditMost limits how long a Sequence is paused while Knative applies an edit to its Subscriptions, one by one. The limit does not apply if
// the edit changes the list of steps, because events could skip a step in the half-edited Sequence.
const EditMost = time.Minute

// edited returns the Sequences that are being edited, keyed by namespace and the prefix of their channels' names.
func (b *builder) edited(channels []*v1alpha1.SidestepChannel) map[string]bool {
	edited := make(map[string]bool)
	if b.MayWait == nil {
		return edited
	}
	changesSteps := make(map[string]bool)
	replies := make(map[[2]string]bool) // keyed by flow and reply address
	for _, c := range channels {
		for i := range c.Status.Positions {
			p := &c.Status.Positions[i]
			now := Current(c, p)
			if p.State != v1alpha1.Active || now.Name == nil {
				continue
			}
			part := sequence.PartOf(c.Name, *now.Name)
			if part.Flow == "" || part.Parallel {
				continue
			}
			flow := Key(c.Namespace, part.Flow)
			if now.Generation != p.Subscriber.Generation {
				edited[flow] = true
				changesSteps[flow] = changesSteps[flow] || ChangesStep(&p.Subscriber, now)
			}
			// Knative may add a new last step before it updates the others, so an edit from [a, b] to [a, x, b] briefly gives [a, b, b]. We
			// can detect this, because the old and the new last step then have the same reply address.
			if reply := [2]string{flow, now.ReplyURI.String()}; c.DeletionTimestamp.IsZero() {
				if replies[reply] {
					edited[flow], changesSteps[flow] = true, true
				}
				replies[reply] = true
			}
		}
	}
	for flow := range edited {
		edited[flow] = b.MayWait(flow) || changesSteps[flow]
	}
	return edited
}

// ChangesStep reports whether an update to a subscription changes its subscriber URI.
func ChangesStep(was, now *eventingduckv1.SubscriberSpec) bool {
	return was.SubscriberURI.String() != now.SubscriberURI.String()
}

// edit tracks a change to a Sequence that has not yet reached all of its Subscriptions.
type edit struct {
	since      time.Time
	late, seen bool
}

// mayWait implements Options.MayWait. The first call for an edit starts a clock, and the result is true until EditMost has passed.
func (w *Watcher) mayWait(flow string) bool {
	e := w.edits[flow]
	if e == nil {
		e = &edit{since: time.Now()}
		w.edits[flow] = e
		time.AfterFunc(EditMost, w.Mark)
		w.Logger.Info("a Sequence is being changed: nothing of it is delivered until all of its Subscriptions agree", "flow", flow)
	}
	e.seen = true
	if !e.late && time.Since(e.since) >= EditMost {
		e.late = true
		w.Logger.Warn("the Subscriptions of a Sequence do not agree with it yet: if the edit changes its steps, its events go on waiting. "+
			"See whether the Sequence is Ready, and the controller runs", "flow", flow)
	}
	return !e.late
}

// endEdits forgets the Sequence edits that are complete: those for which the latest table build did not call mayWait.
func (w *Watcher) endEdits() {
	for flow, e := range w.edits {
		if !e.seen {
			delete(w.edits, flow)
			w.Logger.Info("a Sequence was changed: its events go on", "flow", flow, "took", time.Since(e.since))
		}
		e.seen = false
	}
}
