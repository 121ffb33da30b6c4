package engine

import (
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Small events pass the payload quota at ingress, but their answers may be large. To refuse an answer would repeat or lose its
// call. So the events wait before the call, at the steps that have lately made payloads of small events.
const (
	// throttleQuotas is how many times its payload quota a namespace may have before those events wait.
	throttleQuotas = 2
	// throttleInterval is how often a step takes an event all the same. The runs or joins that have the payloads may wait for it.
	throttleInterval = time.Minute
	// producerMemory is how long a step counts as a producer after its last payload.
	producerMemory = time.Hour
)

// producer is a step that has made a payload of a small event.
type producer struct {
	mu     sync.Mutex
	noted  time.Time
	passed time.Time // when it last took an event beyond the quota
}

// NoteProducer says that the step with a UID makes payloads of small events.
func (parts *Parts) NoteProducer(uid string) {
	now := time.Now()
	found, known := parts.producers.LoadOrStore(uid, &producer{noted: now, passed: now})
	if !known {
		for other := range parts.producers.Range { // so that removed steps do not pile up
			if parts.Tables.Current().Step(other.(string)) == nil {
				parts.producers.Delete(other)
			}
		}
	}
	p := found.(*producer)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noted = now
}

// isThrottled reports whether the event has to wait before s until its namespace has fewer payloads.
func (t *task) isThrottled(s *flow.Step) bool {
	found, known := t.r.eng.producers.Load(s.UID)
	if !known {
		return false
	}
	full, is := errors.AsType[*claimcheck.QuotaError](t.r.eng.Claims.Admit(s.Channel.Namespace, -1))
	if !is || full.Used/throttleQuotas < full.Quota || t.mayHoldPayloads(s) {
		return false
	}
	p := found.(*producer)
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.passed) >= throttleInterval || time.Since(p.noted) > producerMemory {
		p.passed = time.Now()
		return false
	}
	t.r.eng.SayStoreAway(s.UID, "as their namespace has twice its quotas.payloads", full)
	return true
}

// mayHoldPayloads reports whether the event belongs to work that has begun, and that frees its payloads only by going on.
func (t *task) mayHoldPayloads(s *flow.Step) bool {
	e, in := t.at.Event, t.in.view()
	if e.Payload != nil || in.Lease != nil || IsNested(e) || flow.ContextIn(e).Caller.Workflow {
		return true
	}
	return s.Workflow != nil && (e.Type == flow.StoredRunType || !in.OthersUntil(t.received, t.r.eng.rooms.LastDeathAfter).IsZero())
}
