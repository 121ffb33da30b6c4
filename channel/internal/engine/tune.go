package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// Tune changes the settings at run time. Events in flight use the new settings from their next step on. On error, nothing changes.
func (eng *Engine) Tune(t flow.Tuning) error {
	if eng.Claims != nil {
		if err := Fits(cmp.Or(t.Threshold, payload.DefaultThreshold), eng.maxRecordBytes); err != nil {
			return err
		}
		if err := eng.Claims.Tune(t.Threshold, t.MaxEventBytes, t.LinkTTL); err != nil {
			return err
		}
		eng.Claims.Spool().SetRoom(cmp.Or(t.DiskBudget, payload.DefaultDiskBudget))
	}
	eng.Budget.SetTotal(cmp.Or(t.ByteBudget, DefaultBudget))
	eng.checkpointAfter.Store(int64(cmp.Or(t.CheckpointAfter, DefaultCheckpointAfter)))
	eng.answerBase.Store(&t.AnswerBase)
	eng.Letters.Limit(t.DeadLetters, t.RetainBytes)
	eng.setQuotas(t.LogQuota, t.PayloadQuota)
	return nil
}

// Fits returns an error if data as large as the given threshold, plus attributes, would exceed the backend's record size limit.
func Fits(threshold, record int) error {
	if limit := record - flow.MaxAttributeBytes; threshold > limit {
		return fmt.Errorf("claim check: the threshold is %d bytes, but the backend takes %d at most beside an event's attributes",
			threshold, limit)
	}
	return nil
}

// setQuotas sets the per-namespace quotas on the backend and the payload store, where they are supported.
func (eng *Engine) setQuotas(logs, payloads int64) {
	if q, ok := eng.Backend.(backend.Quoter); ok {
		q.SetQuota(logs)
	}
	if eng.Claims == nil {
		return
	}
	eng.Claims.Room().SetQuota(payloads)
	eng.mu.Lock()
	defer eng.mu.Unlock()
	if !eng.closed { // start no goroutine after Close, which would not wait for it
		eng.Loop("quotas", func(ctx context.Context) { eng.Claims.Room().Watch(ctx, eng.oneNamespace) }) // returns at once if a Watch is running already
	}
}

// oneNamespace reports whether all channels are in one namespace.
func (eng *Engine) oneNamespace() bool {
	v := eng.Tables.Hold()
	defer v.Release()
	all := v.Table().Channels
	return !slices.ContainsFunc(all, func(c *flow.Channel) bool { return c.Namespace != all[0].Namespace })
}

// Spent identifies a namespace that has used up a quota.
type Spent struct {
	Namespace string
	// Payloads is true for the payload quota, and false for the log quota.
	Payloads bool
}

// Spent returns the quotas that are currently exhausted.
func (eng *Engine) Spent() (all []Spent) {
	if q, ok := eng.Backend.(backend.Quoter); ok {
		for _, e := range q.Exceeded() {
			all = append(all, Spent{Namespace: e.Namespace})
		}
	}
	if eng.Claims != nil {
		for _, e := range eng.Claims.Room().Exceeded() {
			all = append(all, Spent{Namespace: e.Namespace, Payloads: true})
		}
	}
	return all
}

// CheckpointAfter returns the current value of Tuning.CheckpointAfter.
func (eng *Engine) CheckpointAfter() time.Duration {
	return time.Duration(eng.checkpointAfter.Load())
}

// AnswerBase returns the current value of Tuning.AnswerBase.
func (eng *Engine) AnswerBase() string { return *eng.answerBase.Load() }
