package recording

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

const (
	lifecycleTypes = "org.open-workflow-specification.workflow."
	// lifecycleLife is how long the delivery of a lifecycle event is retried.
	lifecycleLife = 24 * time.Hour
	// lanes is how many events a process sends to one sink concurrently. The events of one run share a lane to stay in order.
	lanes = 16
	// maxSending bounds the memory of events awaiting delivery. Each event is also charged sendOverhead for its goroutine.
	maxSending   = 32 << 20
	sendOverhead = 4 << 10
)

func (p *Page) emitStarted() {
	p.emit("started", map[string]any{"definition": map[string]string{"namespace": p.flow.namespace, "name": p.flow.name, "version": p.entry.Version}})
}

func (p *Page) emitEnded() {
	switch e := &p.entry; {
	case e.Status == history.Completed:
		data := map[string]any{}
		if p.answer != nil && len(p.answer.Data) <= history.MaxData && json.Valid(p.answer.Data) {
			data["output"] = json.RawMessage(p.answer.Data)
		}
		p.emit("completed", data)
	// The cancel command, the run's tasks and its joins all see a cancellation. Only the command emits the event, to avoid duplicates.
	case p.byCancelCommand:
		p.emit("cancelled", map[string]any{})
	case e.Error != nil:
		failure := *e.Error
		failure.Status = cmp.Or(failure.Status, http.StatusInternalServerError) // the specification requires a status
		p.emit("faulted", map[string]any{"error": failure, "deadLetter": e.Status == history.Dead})
	}
}

// emit stores a lifecycle event in the background, after any earlier events of this page.
func (p *Page) emit(what string, data map[string]any) {
	if strings.HasPrefix(p.of.Source, flow.LifecycleSources) && !p.of.UnsignedLifecycle {
		// Emit nothing for a run that was started by a lifecycle event. Otherwise a workflow could trigger itself forever.
		return
	}
	s, now := p.flow.first, time.Now().UTC().Format(time.RFC3339Nano)
	data["name"], data[what+"At"] = p.flow.name+"-"+s.WorkflowID(p.of)+"."+p.flow.namespace, now
	names := []string{p.flow.name, what}
	if p.entry.Status == history.Dead { // a redriven run may fail again, and each failure needs its own event ID
		names = append(names, p.origin()...)
	}
	e := &event.Event{
		SpecVersion: "1.0", ID: scope.Key(p.entry.Run, names...), Source: flow.LifecycleSources + p.flow.namespace + "/" + p.flow.name,
		Type: lifecycleTypes + what + ".v1", DataContentType: "application/json",
		Attributes: []event.Attribute{{Name: "subject", Value: p.of.ID}, {Name: "time", Value: now}},
	}
	e.Data, _ = json.Marshal(data) // cannot fail: data holds only strings, numbers and valid JSON
	o, rec := p.recorder.outbox(sidelog.Name(s, sidelog.Lifecycle)), event.ToRecord(e)
	earlier, stored := p.lastEmitted, make(chan struct{})
	p.lastEmitted, p.stored = stored, append(p.stored, stored)
	done := sync.OnceFunc(func() { close(stored) })
	p.recorder.spawn("writer of a lifecycle event", func(ctx context.Context) {
		defer done()
		if earlier != nil {
			<-earlier
		}
		err := o.admit()
		if err == nil {
			err = o.publish(ctx, s, &rec)
		}
		o.loseEvent(err)
	})
}

// loseEvent counts and logs a lost lifecycle event. It does nothing if the error is nil.
func (o *outbox) loseEvent(why error) {
	if why == nil {
		return
	}
	if o.usage.lost.Add(1); o.recorder.Logger.MayWarn(o.name) {
		o.recorder.Logger.Warn("lifecycle events are lost; the runs go on", "workflow", backend.MainLog(o.name), "error", why)
	}
}

// sendEvents delivers the outbox's events to the workflow's current sink.
func (o *outbox) sendEvents(ctx context.Context, sub backend.Subscription) error {
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var last [lanes]chan struct{}
	for {
		if !o.recorder.sending.Admits(o.namespace, maxSending) {
			sending.Wait() // over the memory limit: send one event at a time
		}
		rec, err := sub.Receive(ctx)
		if err != nil {
			return err
		}
		o.count(0, &rec.Record)
		e, err := event.FromRecord(&rec.Record)
		if err != nil {
			o.loseEvent(err)
			o.ack(sub, rec)
			continue
		}
		lane := &last[crc32.ChecksumIEEE([]byte(e.Get("subject")))%lanes]
		earlier, sent := *lane, make(chan struct{})
		*lane = sent
		memory := int64(rec.Size() + sendOverhead)
		o.recorder.sending.Add(o.namespace, memory)
		sending.Go(func() {
			defer o.recorder.sending.Add(o.namespace, -memory)
			defer close(sent)
			if earlier != nil {
				<-earlier
			}
			err := panics.Contain(o.recorder.Logger.Logger, func() error { return o.sendWithRetries(ctx, e, rec.Stored) })
			if errors.Is(err, errHeldTooLong) {
				cancel()
			}
			if err == nil || ctx.Err() == nil {
				o.loseEvent(err)
				o.ack(sub, rec)
			}
		})
	}
}

// sendWithRetries sends an event until the sink accepts it, the sink rejects it permanently, or time runs out.
func (o *outbox) sendWithRetries(ctx context.Context, e *event.Event, stored time.Time) error {
	began, pauses := time.Now(), sleep.Backoff{First: 200 * time.Millisecond, Max: maxHold}
	for ; ctx.Err() == nil; pauses.Wait(ctx) {
		switch again, err := o.send(ctx, e); {
		case err == nil, !again, time.Since(stored) > lifecycleLife:
			return err
		case time.Since(began) > maxHold:
			if o.recorder.Logger.MayWarn(o.name + " waits") {
				o.recorder.Logger.Warn("the sink of lifecycle events takes none; they wait for a day", "workflow", backend.MainLog(o.name), "error", err)
			}
			return errHeldTooLong
		}
	}
	return context.Cause(ctx)
}

// send makes one delivery attempt, and reports whether a retry might succeed.
func (o *outbox) send(ctx context.Context, e *event.Event) (again bool, _ error) {
	recorder := o.recorder
	s := recorder.Tables.Current().Step(o.uid)
	if s == nil || s.Workflow == nil {
		return true, errors.New("the workflow was removed")
	}
	e = recorder.Signer.SignLifecycle(e) // sign at send time, because the key may be rotated while the event waits
	switch to, wanted := s.Workflow.Targets[flow.LifecycleTarget]; {
	case !wanted:
		return false, nil
	case s.Workflow.Refusals[to.Channel] != "":
		return true, errors.New(s.Workflow.Refusals[to.Channel])
	case to.Channel != "":
		return true, recorder.publishIn(ctx, to.Channel, e)
	default:
		req := egress.Request{Target: &to.Target, Event: e, Namespace: s.Namespace}
		res := recorder.Sender.Send(ctx, &req, s.Policy.Format, min(recorder.Engine.Timeout(s), maxHold))
		return egress.Retryable(res), res.Err
	}
}

func (recorder *Recorder) publishIn(ctx context.Context, log string, e *event.Event) error {
	v := recorder.Tables.Hold()
	defer v.Release()
	c := v.ByLog(log)
	if c == nil {
		return fmt.Errorf("there is no channel %s", log)
	}
	if err := recorder.Engine.Capacity(c); err != nil {
		return err
	}
	return recorder.Engine.Publish(ctx, c, e)
}
