package channeltest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

func Reply(f func(in *event.Event) *event.Event) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		return egress.Result{Status: 200, Reply: f(r.Event)}
	}
}

// PassOn returns a step that echoes its event, with ">" and the step's number appended to the type.
func PassOn(step int) func(*egress.Request) egress.Result {
	return Reply(func(in *event.Event) *event.Event {
		out := *in
		out.Type = fmt.Sprintf("%s>%d", in.Type, step)
		return &out
	})
}

func Status(code int, body string) func(*egress.Request) egress.Result {
	return func(*egress.Request) egress.Result {
		return egress.Result{Status: code, Body: []byte(body), Err: fmt.Errorf("%w: status %d", egress.ErrStatus, code)}
	}
}

func Accept(*egress.Request) egress.Result { return egress.Result{Status: 202} }

// Answering returns a step that echoes its event with the given type.
func Answering(eventType string) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		e := *r.Event
		e.Type = eventType
		return egress.Result{Status: 200, Reply: &e}
	}
}

// FreshReply returns a step that ignores its input, and answers with a new event with the given id and attributes.
func FreshReply(id string, attributes ...event.Attribute) func(*egress.Request) egress.Result {
	return Reply(func(*event.Event) *event.Event { return NewEvent(id).With(attributes...) })
}

// AnswerAs returns a step that answers with a new JSON event whose id is name, a colon, and the input's id.
func AnswerAs(name string) func(*egress.Request) egress.Result {
	return Reply(func(in *event.Event) *event.Event {
		return &event.Event{SpecVersion: "1.0", ID: name + ":" + in.ID, Source: name, Type: name, DataContentType: "application/json", Data: []byte(`{"n":1}`)}
	})
}

func After(pause time.Duration, f func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		time.Sleep(pause)
		return f(r)
	}
}

// AtWork returns a step that handles its first call with the given function. The step then answers 409, as if still busy, until
// the given duration has elapsed.
func AtWork(first func(*egress.Request) egress.Result, takes time.Duration) func(*egress.Request) egress.Result {
	var done atomic.Pointer[time.Time]
	return func(q *egress.Request) egress.Result {
		switch {
		case done.CompareAndSwap(nil, new(time.Now().Add(takes))):
			return first(q)
		case time.Now().Before(*done.Load()):
			return Status(409, "")(q)
		}
		return Accept(q)
	}
}

func HangsUp(*egress.Request) egress.Result { return egress.Result{Err: egress.ErrHungUp} }

func IsDown(*egress.Request) egress.Result { return egress.Result{Err: egress.ErrDial} }

func ConflictAfterResending(q *egress.Request) egress.Result {
	r := Status(409, "")(q)
	r.Resent = true
	return r
}

// ShadowCalls is a Sender that records the calls to shadows, and answers all of them with Do.
type ShadowCalls struct {
	Do func(ctx context.Context, r *egress.Request) egress.Result

	Mu  sync.Mutex
	All []*egress.Request
}

func (s *ShadowCalls) Send(ctx context.Context, r *egress.Request, _ egress.Format, timeout time.Duration) egress.Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.Mu.Lock()
	s.All = append(s.All, r)
	s.Mu.Unlock()
	return s.Do(ctx, r)
}

func (s *ShadowCalls) Configure(c *channel.Config) { c.ShadowSender = s }

// Hang blocks until the call is cancelled or times out.
func Hang(ctx context.Context, _ *egress.Request) egress.Result {
	<-ctx.Done()
	return egress.Result{Err: ctx.Err()}
}
