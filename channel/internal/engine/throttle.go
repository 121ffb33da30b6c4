package engine

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Small events pass the payload quota at ingress, but their answers may be large. To refuse an answer would repeat or lose its
// call. So the events wait before the call, at the steps that have lately made payloads of small events, and ingress refuses more.
// What gets past this meets the namespace's share of the store, where claimcheck does refuse answers.
const (
	// throttleQuotas is how many times its payload quota a namespace may have before those events wait.
	throttleQuotas = 2
	// quotaTimeout is the longest that an accepted event waits for the quota. The payloads that fill it may stay for days, or
	// belong to runs and joins that wait for this event.
	quotaTimeout = time.Hour
	// producerMemory is how long a step counts as a producer after its last payload.
	producerMemory = time.Hour
)

// NoteProducer says that the step with a UID makes payloads of small events.
func (eng *Engine) NoteProducer(uid string) {
	if _, known := eng.producers.Swap(uid, time.Now()); !known {
		for other, noted := range eng.producers.Range { // so that removed steps do not pile up
			if time.Since(noted.(time.Time)) > producerMemory {
				eng.producers.Delete(other)
			}
		}
	}
}

// CapacityForAnswers reports why a step of c should get no new events now, or nil.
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

// MayWaitForQuota reports whether the event has been due for less than quotaTimeout.
func (in Input) MayWaitForQuota() bool {
	return in.Ahead || time.Since(sidelog.Since(in.Record, in.Event)) < quotaTimeout
}

// isThrottled reports whether the event has to wait before s until its namespace has fewer payloads.
func (t *task) isThrottled(s *flow.Step) bool {
	err := t.r.eng.CapacityForAnswers(s.Channel, s.UID)
	if err == nil || t.mayHoldPayloads(s) || !t.in.view().MayWaitForQuota() {
		return false
	}
	t.r.eng.Warner.SayStoreAway(s.UID, "as their namespace has twice its quotas.payloads", err)
	return true
}

// mayHoldPayloads reports whether the event belongs to work that has begun, and that frees its payloads only by going on.
func (t *task) mayHoldPayloads(s *flow.Step) bool {
	e, in := t.at.Event, t.in.view()
	if e.Payload != nil || in.Lease != nil || IsNested(e) || flow.ContextIn(e).Caller.Workflow {
		return true
	}
	return s.Workflow != nil && (e.Type == flow.StoredRunType || !in.OthersUntil(t.in.received, t.r.eng.hooks.LastDeathAfter).IsZero())
}
