package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// errorAttribute says why a record is in the source's own log.
const errorAttribute = "recorderror"

// acceptObserver is the part of ingress.Observer that lets "why" find an event.
type acceptObserver interface {
	Accepted(c *flow.Channel, e *event.Event, start time.Time)
}

// store retries until the record is stored, ctx ends, or the leadership is lost.
func (r *reading) store(ctx context.Context, record *driver.Record) error {
	var problem *stream.Problem
	defer func() { r.report.write.CompareAndSwap(problem, nil) }()
	for backoff := (sleep.Backoff{First: commitInterval, Max: checkInterval}); ctx.Err() == nil; backoff.Wait(ctx) {
		if !r.leads() {
			return engine.ErrNotOurs
		}
		err := r.tryStore(ctx, record)
		if err == nil {
			return nil
		}
		problem = flowProblem(fmt.Errorf("store the record %.100s: %w", record.Event.ID, err))
		r.report.write.Store(problem)
	}
	return ctx.Err()
}

// tryStore stores the record in the flow, or in the source's own log if the flow can never take it.
func (r *reading) tryStore(ctx context.Context, record *driver.Record) (err error) {
	defer panics.AsError(&err)
	v := r.Tables.Hold()
	defer v.Release()
	route, e, invalid := r.gate.routeIn(v), record.Event, record.Invalid
	switch {
	case route.refusal != nil:
		return route.refusal
	case route.to.Refuses != "":
		return &engine.RefusedError{Why: route.to.Refuses}
	case invalid != nil:
	case e.Type == flow.StoredRunType && route.to.IsWorkflow():
		invalid = fmt.Errorf("the type %s is for dispatchers alone", e.Type)
	case r.Claims.IsLarge(e) && e.Size() > r.Claims.Limit():
		invalid = fmt.Errorf("it has %d bytes, and maxEventBytes is %d", e.Size(), r.Claims.Limit())
	default:
		err = r.publish(ctx, route.to, e, engine.SourceRecord{Name: r.Source.Group() + " " + record.Name, Wrapped: record.Wrapped, Once: route.once})
		if errors.Is(err, backend.ErrTooLarge) || errors.Is(err, event.ErrInvalid) {
			invalid = err
		}
	}
	counter := &r.report.records
	if invalid != nil {
		counter, err = &r.report.invalid, r.storeInvalid(ctx, route.own, e, invalid)
	}
	if err == nil {
		if counter.Add(1); record.HeadersOmitted {
			r.report.headersOmitted.Add(1)
		}
	}
	return err
}

func (r *reading) publish(ctx context.Context, c *flow.Channel, e *event.Event, from engine.SourceRecord) (err error) {
	start := time.Now()
	if r.Claims.IsLarge(e) {
		if err := r.Claims.Admit(c.Namespace, e.Size()); err != nil {
			return err
		}
		if e, err = r.Claims.Rehome(ctx, c, e, nil); err != nil {
			return err
		}
	}
	err = r.Engine.PublishRecord(ctx, c, e, from)
	if o, ok := r.Observer.(acceptObserver); ok && err == nil {
		o.Accepted(c, e, start)
	}
	return err
}

// storeInvalid stores the whole record if it fits, and otherwise its id and its position in the topic.
func (r *reading) storeInvalid(ctx context.Context, own *flow.Channel, e *event.Event, why error) error {
	cut := func(text string) string { return fmt.Sprintf("%.256s", strings.ToValidUTF8(text, "?")) }
	reason := event.Attribute{Name: errorAttribute, Value: cut(why.Error())}
	if whole := e.Drop("deliverat").With(reason); !r.Engine.Tight(whole) {
		if err := r.publish(ctx, own, whole, engine.SourceRecord{}); !errors.Is(err, backend.ErrTooLarge) {
			return err
		}
	}
	reason.Value += "; its data is only in the " + cut(r.Source.String())
	short := &event.Event{SpecVersion: "1.0", ID: cut(e.ID), Source: cut(e.Source), Type: cut(e.Type), Attributes: []event.Attribute{reason}}
	for _, name := range []string{"subject", "knativekafkapartition", "knativekafkaoffset"} {
		if value := e.Get(name); value != "" {
			short.Attributes = append(short.Attributes, event.Attribute{Name: name, Value: cut(value)})
		}
	}
	return r.publish(ctx, own, short, engine.SourceRecord{})
}

// Refuse implements the step kind flow.ReadsStream: each event in a source's own log becomes a dead letter, also after a redrive.
func Refuse(t Task, reporter Reporter, s *flow.Step) engine.Outcome {
	why := cmp.Or(t.At().Event.Get(errorAttribute), "a source takes no events")
	from := addressOf(&s.Source.Endpoint, s.Source.Stream+strings.Join(s.Source.Topics, ","))
	return failForGood(reporter.Begin(s, from, "", "", 1), errors.New(why))
}
