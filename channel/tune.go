package channel

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Tuning has the settings of a Dispatcher that can change while it runs. Zero means the default.
type Tuning struct {
	// ByteBudget bounds the bytes of events in memory. 0: 256 MiB.
	ByteBudget int64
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
	DeadLetters DeadLetterLimits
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

// tuning returns c.Tuning, with its zeros filled from the fields that older programs set.
func (c *Config) tuning() Tuning {
	t := c.Tuning
	t.CheckpointAfter = cmp.Or(t.CheckpointAfter, c.CheckpointAfter)
	t.DeadLetters = cmp.Or(t.DeadLetters, c.DeadLetters)
	if c.Budget != nil {
		t.ByteBudget = cmp.Or(t.ByteBudget, c.Budget.Total())
	}
	if c.Claims != nil {
		t.Threshold = cmp.Or(t.Threshold, c.Claims.Threshold())
		t.MaxEventBytes = cmp.Or(t.MaxEventBytes, c.Claims.Limit())
		t.LinkTTL = cmp.Or(t.LinkTTL, c.Claims.LinkTTL())
	}
	return t
}

// Tune changes the settings of a running Dispatcher, for events that come and the next step of
// each chain. New does the same with Config.Tuning. An error changes nothing.
func (d *Dispatcher) Tune(t Tuning) error {
	if d.Claims != nil {
		if err := fits(cmp.Or(t.Threshold, DefaultThreshold), d.limit); err != nil {
			return err
		}
		if err := d.Claims.Tune(t.Threshold, t.MaxEventBytes, t.LinkTTL); err != nil {
			return err
		}
	}
	d.Budget.SetTotal(cmp.Or(t.ByteBudget, DefaultBudget))
	d.checkpointAfter.Store(int64(cmp.Or(t.CheckpointAfter, DefaultCheckpointAfter)))
	d.answerBase.Store(&t.AnswerBase)
	d.letters.Limit(t.DeadLetters, t.RetainBytes)
	d.setQuotas(t.LogQuota, t.PayloadQuota)
	return nil
}

// fits reports whether a record may hold as much data as is not stored elsewhere.
func fits(threshold, record int) error {
	if most := record - MaxAttributeBytes; threshold > most {
		return fmt.Errorf("claim check: the threshold is %d bytes, but the backend takes %d at most beside an event's attributes",
			threshold, most)
	}
	return nil
}

// setQuotas limits the bytes that each namespace may keep, as far as backend and store can tell.
func (d *Dispatcher) setQuotas(logs, payloads int64) {
	if q, ok := d.Backend.(backend.Quoter); ok {
		q.SetQuota(logs)
	}
	if d.Claims == nil {
		return
	}
	d.Claims.Room().SetQuota(payloads)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed { // Close would not await a goroutine that starts now
		d.loop("quotas", func(ctx context.Context) { d.Claims.Room().Watch(ctx, d.oneNamespace) }) // returns at once if a Watch is running already
	}
}

// oneNamespace reports whether all channels are in one namespace.
func (d *Dispatcher) oneNamespace() bool {
	v := d.Hold()
	defer v.Release()
	all := v.Table().Channels
	return !slices.ContainsFunc(all, func(c *Channel) bool { return c.Namespace != all[0].Namespace })
}

// PayloadRoom reports why ingress should take no payload for a channel now, or nil; length is
// negative if it is not known. Events already in a flow are not subject to it.
func (d *Dispatcher) PayloadRoom(c *Channel, length int64) error {
	return d.Claims.Admit(c.Namespace, length)
}

// Spent is a namespace that has used up a quota.
type Spent struct {
	Namespace string
	// Payloads: that for payloads, else that for logs.
	Payloads bool
}

// Spent returns the quotas that are used up now.
func (d *Dispatcher) Spent() (all []Spent) {
	if q, ok := d.Backend.(backend.Quoter); ok {
		for _, e := range q.Exceeded() {
			all = append(all, Spent{Namespace: e.Namespace})
		}
	}
	if d.Claims != nil {
		for _, e := range d.Claims.Room().Exceeded() {
			all = append(all, Spent{Namespace: e.Namespace, Payloads: true})
		}
	}
	return all
}
