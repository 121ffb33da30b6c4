package recording

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
)

const (
	// A database batch collects the records that arrive within gatherFor, up to batchBytes.
	gatherFor  = 400 * time.Millisecond
	batchBytes = 256 << 10
	// feedsAtOnce limits how many batches are written at once, which bounds memory use and database connections.
	feedsAtOnce  = 2
	writeTimeout = 30 * time.Second
)

// feed copies the outbox's entries to the database, and acks each record once it is written.
func (o *outbox) feed(ctx context.Context, sub backend.Subscription) error {
	for {
		records, err := o.gather(ctx, sub)
		if err != nil {
			return err
		}
		began, pauses := time.Now(), sleep.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}
		o.stuckSince = time.Time{}
		for o.feedOnce(ctx, records) != nil {
			if o.stuckSince = records[0].Stored; !pauses.Wait(ctx) || time.Since(began) > maxHold {
				return errHeldTooLong
			}
		}
		for _, rec := range records {
			o.ack(sub, rec)
		}
	}
}

func (o *outbox) gather(ctx context.Context, sub backend.Subscription) ([]*backend.Delivery, error) {
	rec, err := sub.Receive(ctx)
	if err != nil {
		return nil, err
	}
	o.count(0, &rec.Record)
	ctx, cancel := context.WithTimeout(ctx, gatherFor)
	defer cancel()
	records := []*backend.Delivery{rec}
	for size := len(rec.Data); size < batchBytes && len(records) < readWindow/2; size += len(rec.Data) {
		if rec, err = sub.Receive(ctx); err != nil {
			// Return the records so far. If the error is not just our timeout, the next Receive reports it.
			break
		}
		records = append(records, rec)
	}
	return records, nil
}

func (o *outbox) feedOnce(ctx context.Context, records []*backend.Delivery) error {
	recorder := o.recorder
	if ctx.Err() != nil { // shutting down: try a last write, because an in-memory backend would lose the records
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
	}
	if err := recorder.feeding.Acquire(ctx, o.namespace, batchBytes); err != nil {
		return err
	}
	defer recorder.feeding.Release(batchBytes)
	var batch history.Batch
	for _, rec := range records {
		if err := decode(rec.Data, o.namespace, &batch); err != nil {
			batch.Gaps = append(batch.Gaps, history.Gap{Namespace: o.namespace, From: rec.Stored, Until: rec.Stored, Reason: err.Error()})
		}
	}
	return recorder.writeBatch(ctx, o.namespace, &batch)
}

func (recorder *Recorder) writeBatch(ctx context.Context, namespace string, batch *history.Batch) error {
	store, err := recorder.store(namespace)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if err = store.Write(ctx, batch); err != nil && recorder.life.Err() == nil {
		if recorder.writeErrors.Add(1); recorder.Logger.MayWarn("history") {
			recorder.Logger.Warn("history's database takes no entries; they wait in the backend, and the runs go on", "error", err)
		}
	}
	return err
}
