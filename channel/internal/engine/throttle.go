package engine

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Ingress checks the payload quota, but a step can still exceed it by turning a small event into a large answer. Refusing that answer would
// repeat the call or lose its result, so package claimcheck does that only as a last resort, when the namespace exceeds its share of the
// store.
//
// This file prevents such calls instead. A step that recently gave a large answer to a small event is a "producer". While its namespace is
// far over quota, a producer's events wait, and ingress refuses new ones.
const (
	// Throttling starts when a namespace uses throttleQuotas times its payload quota.
	throttleQuotas = 2
	// quotaTimeout limits how long an accepted event is throttled. Without it the event might wait forever, because the payloads
	// that fill the quota may belong to runs and joins that are waiting for this very event.
	quotaTimeout = time.Hour
	// producerMemory is how long a step remains subject to throttling after it last turned a small event into a large one.
	producerMemory = time.Hour
)

// NoteProducer records that the given step turned a small event into a large payload.
func (eng *Engine) NoteProducer(uid string) {
	if _, known := eng.producers.Swap(uid, time.Now()); !known {
		for other, noted := range eng.producers.Range { // prune old entries, so that removed steps do not pile up
			if time.Since(noted.(time.Time)) > producerMemory {
				eng.producers.Delete(other)
			}
		}
	}
}

// CapacityForAnswers returns an error if step uid must be throttled: it gives large answers, and c's namespace is far over its quota.
func (eng *Engine) CapacityForAnswers(c *flow.Channel, uid string) error {
	if noted, known := eng.producers.Load(uid); !known || time.Since(noted.(time.Time)) > producerMemory {
		return nil
	}
	err := eng.Claims.Admit(c.Namespace, -1)
	if full, is := errors.AsType[*claimcheck.QuotaError](err); is && full.Used/throttleQuotas >= full.Quota {
		return err
	}
	return nil
}

// MayWaitForQuota reports whether the event may still be held back because its namespace is over the payload quota. It returns false once
// the event has been ready for delivery for quotaTimeout.
func (in Input) MayWaitForQuota() bool {
	return in.Ahead || time.Since(sidelog.Since(in.Record, in.Event)) < quotaTimeout
}

// isThrottled reports whether the event must wait before step s until its namespace uses less payload storage.
func (t *task) isThrottled(s *flow.Step) bool {
	err := t.r.eng.CapacityForAnswers(s.Channel, s.UID)
	if err == nil || t.mayHoldPayloads(s) || !t.in.view().MayWaitForQuota() {
		return false
	}
	t.r.eng.Warner.SayStoreAway(s.UID, "as their namespace has twice its quotas.payloads", err)
	return true
}

// mayHoldPayloads reports whether the event's run may already have data in the payload store. Such a run is not throttled, because it has
// to go on in order to free that space.
func (t *task) mayHoldPayloads(s *flow.Step) bool {
	e, in := t.at.Event, t.in.view()
	if e.Payload != nil || in.Lease != nil || IsNested(e) || flow.ContextIn(e).Caller.Workflow {
		return true
	}
	return s.Workflow != nil && (e.Type == flow.StoredRunType || !in.OthersUntil(t.in.received, t.r.eng.hooks.LastDeathAfter).IsZero())
}
