package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
)

// Tuning has the settings of an Engine that can change while it runs. Zero means the default.
type Tuning struct {
	// ByteBudget bounds the bytes of events in memory. 0: 256 MiB.
	ByteBudget int64
	// DiskBudget bounds the bytes in the SpoolDir of Config.Claims. 0: 4 GiB; negative: none.
	DiskBudget int64
	// CheckpointAfter bounds the work at risk: once a chain has run for so
	// long, its next hop is stored. 0: 1 s; negative: every hop is.
	CheckpointAfter time.Duration
	// Threshold is the most bytes of data that travel in a record (0: 256 KiB): more goes to
	// Config.Claims. MaxEventBytes is the most that are taken at all (0: 5 GiB), and LinkTTL
	// how long a link to them may be used (0: 1 hour). Without Claims they mean nothing.
	Threshold     int
	MaxEventBytes int64
	LinkTTL       time.Duration
	// DeadLetters limits the dead letters that are kept because they have no sink.
	DeadLetters letters.DeadLetterLimits
	// RetainBytes is how many bytes of delivered events are kept for one subscription, payloads
	// included, where its channel has Retain. 0: 1 GiB.
	RetainBytes int64
	// LogQuota and PayloadQuota are how many bytes the logs and the payloads of each namespace
	// may have. 0: as many as are still free; negative: any number.
	LogQuota, PayloadQuota int64
	// AnswerBase is the URL, without a slash at its end, under which LateAnswerPath is reached from outside. "": where
	// links to payloads are served.
	AnswerBase string
}

// Tune changes the settings of a running Engine, for events that come and the next step of
// each chain. New does the same with Config.Tuning. An error changes nothing.
func (eng *Engine) Tune(t Tuning) error {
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

// Fits reports whether a record may hold as much data as is not stored elsewhere.
func Fits(threshold, record int) error {
	if limit := record - MaxAttributeBytes; threshold > limit {
		return fmt.Errorf("claim check: the threshold is %d bytes, but the backend takes %d at most beside an event's attributes",
			threshold, limit)
	}
	return nil
}

// setQuotas limits the bytes that each namespace may keep, as far as backend and store can tell.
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
	if !eng.closed { // Close would not await a goroutine that starts now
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

// Spent is a namespace that has used up a quota.
type Spent struct {
	Namespace string
	// Payloads: that for payloads, else that for logs.
	Payloads bool
}

// Spent returns the quotas that are used up now.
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

// CheckpointAfter returns the present value of that setting of Tuning.
func (eng *Engine) CheckpointAfter() time.Duration {
	return time.Duration(eng.checkpointAfter.Load())
}

// AnswerBase returns the present value of that setting of Tuning.
func (eng *Engine) AnswerBase() string { return *eng.answerBase.Load() }
