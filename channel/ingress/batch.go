package ingress

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// maxBatch limits the events in one request. Handler.MaxBodyBytes limits their bytes.
const maxBatch = 1000

// acceptBatch handles a CloudEvents batch. It validates all events first, and then stores them in order. Each pass decodes the events
// anew, so that only few decoded events are in memory at a time.
func (x *exchange) acceptBatch(b *body, allows func(*event.Event) error) error {
	if w, _ := wishOf(x.request); w.any() {
		return Refuse(http.StatusBadRequest, "a batch has no answer: leave out Prefer: wait and "+TokenHeader+", or post one event")
	}
	// The context header lets an event into the channels that follow an approval step. Its signature covers only one event, so the other
	// events of a batch could use it to skip the approval.
	if x.request.Field(flow.ContextHeader) != "" {
		return Refuse(http.StatusBadRequest, "a batch cannot have the header "+flow.ContextHeader)
	}
	events, err := event.SplitBatch(b.bytes, maxBatch+1)
	if err != nil {
		return err
	}
	if len(events) > maxBatch {
		return Refuse(http.StatusRequestEntityTooLarge, fmt.Sprintf("a batch has %d events at most: split it", maxBatch))
	}
	x.request, x.inBatch = batchItem{x.request}, true
	refuse := func(i int, e *event.Event, result string, err error) refusal {
		r, id := classify(err, x.MaxEventBytes), ""
		if e != nil {
			id = fmt.Sprintf(" (id %.64q)", e.ID)
		}
		r.text = fmt.Sprintf("event %d of %d%s: %s; %s", i+1, len(events), id, r.text, result)
		return r
	}
	for i, text := range events {
		e, err := x.decode(text)
		if err == nil {
			err = x.checkInBatch(e, allows)
		}
		if err != nil {
			return refuse(i, e, "no event of the batch is stored", err)
		}
	}
	if n, most := int64(len(events)), x.channel.MaxBacklog; n > 1 && most > 0 {
		if n > most {
			return Refuse(http.StatusRequestEntityTooLarge, fmt.Sprintf("the batch has %d events, and maxBacklog is %d: split it", n, most))
		}
		release, err := x.Dispatcher.ReserveBacklog(x.request.Context(), x.channel, n)
		if full := (*channel.BacklogError)(nil); errors.As(err, &full) {
			return refusal{
				status: http.StatusServiceUnavailable, retryAfter: retryAfterFull,
				text: fmt.Sprintf("%s, so %d more do not fit; no event of the batch is stored", backlogText(full), n),
			}
		}
		if err != nil {
			return err
		}
		defer release()
	}
	p := pipeline{x: x, body: b}
	defer p.confirm() // even after a panic, because the events refer to the body
	for i := 0; i < len(events) && p.failed == nil; i++ {
		e, err := x.decode(events[i])
		if err = cmp.Or(err, x.Dispatcher.Room(x.channel)); err == nil {
			p.send(i, e)
		} else if p.confirm(); p.failed == nil {
			p.failed = &write{index: i, event: e, err: err}
		}
	}
	if p.confirm(); p.failed != nil {
		r := refuse(p.failed.index, p.failed.event, "the events before it are stored, and later ones may be", p.failed.err)
		r.status, r.retryAfter = http.StatusServiceUnavailable, cmp.Or(r.retryAfter, retryAfter)
		return r
	}
	x.repeat = len(events) > 0 && p.repeats == len(events)
	return nil
}

// isBatch reports whether the request is in batched mode.
func (x *exchange) isBatch() bool {
	return strings.HasPrefix(strings.ToLower(x.request.Field("Content-Type")), "application/cloudevents-batch")
}

// bodyName returns what errors call the request's body.
func (x *exchange) bodyName() string {
	if x.isBatch() {
		return "the batch"
	}
	return "the event"
}

// checkInBatch validates one event of a batch without storing it.
func (x *exchange) checkInBatch(e *event.Event, allows func(*event.Event) error) error {
	if allows != nil {
		if err := allows(e); err != nil {
			return err
		}
	}
	if n, err := strconv.Atoi(e.Get("knativebrokerttl")); err == nil && n <= 1 && x.channel.Broker {
		return Refuse(http.StatusBadRequest, "knativebrokerttl is used up: the event went through Brokers too often")
	}
	large, err := x.measure(e, false)
	if large && e.Size() > x.Payloads.Limit() {
		return tooLarge("the event", e.Size(), x.Payloads.Limit())
	}
	return err
}

// batchItem makes a batched request look like a structured request, so that each event gets the request's tracing headers.
type batchItem struct{ request }

func (b batchItem) Fields(yield func(name, value string) bool) {
	b.request.Fields(func(name, value string) bool {
		if strings.EqualFold(name, "content-type") {
			value = event.StructuredContentType
		}
		return yield(name, value)
	})
}
