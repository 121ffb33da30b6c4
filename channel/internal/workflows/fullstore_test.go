package workflows_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// largeAnswers answers calls with as many KiB as the event's type says. It stores them as the HTTP client does.
type largeAnswers struct {
	egress.Sender
	w       *filmWorld
	chunked bool
	mu      sync.Mutex
	calls   map[string]int // by Idempotency-Key
}

func (s *largeAnswers) Send(ctx context.Context, r *egress.Request, f egress.Format, timeout time.Duration) egress.Result {
	size, err := strconv.Atoi(r.Event.Type)
	if err != nil {
		return s.Sender.Send(ctx, r, f, timeout)
	}
	s.mu.Lock()
	s.calls[r.IdempotencyKey]++
	s.mu.Unlock()
	in, reply := event.Incoming{Owner: r.ReplyOwner, Rest: bytes.NewReader(make([]byte, size<<10)), Length: int64(size << 10)}, NewEvent("answer")
	if reply.Data = nil; s.chunked {
		in.Length = -1
	}
	if reply.Payload, err = s.w.Claims.Store(ctx, in); err != nil {
		return egress.Result{Err: fmt.Errorf("%w: %w", egress.ErrReplyNotStored, err)}
	}
	return egress.Result{Status: 200, Reply: reply}
}

// disk is a payload store of a fixed size, in which unfinished puts take space too.
type disk struct {
	claimcheck.Store
	mu               sync.Mutex
	size, unfinished int64
}

func (d *disk) Space(ctx context.Context) (used, free int64, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	used = d.unfinished
	for o := range d.List(ctx, "payload/") {
		used += o.Size
	}
	return used, d.size - used, nil
}

func (d *disk) Put(ctx context.Context, name string, from io.Reader) (err error) {
	var data bytes.Buffer
	for block := make([]byte, 32<<10); err == nil; {
		var n int
		n, err = from.Read(block)
		data.Write(block[:n])
		d.mu.Lock()
		d.unfinished += int64(n)
		d.mu.Unlock()
		if _, free, _ := d.Space(ctx); free < 0 {
			err = claimcheck.ErrFull
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unfinished -= int64(data.Len()); err != io.EOF {
		return err
	}
	return d.Store.Put(ctx, name, &data)
}

func TestFiles_RunsThatFillTheStoreMakeRoomForEachOther(t *testing.T) {
	const runs = 8
	for name, c := range map[string]struct {
		chunked, newest bool
		durability      flow.Durability
		once            string
	}{
		"with a call log":               {durability: flow.DurableCalls},
		"chunked":                       {durability: flow.DurableStart, chunked: true, newest: true},
		"unless a call is unrepeatable": {durability: flow.DurableCalls, once: ", sidestep.dev/repeatable: 'false'"},
	} {
		Bubble(t, name, func(t *testing.T) {
			call := "{metadata: {sidestep.dev/keep: reference%s}, call: event, with: {target: cut, event: {type: '%d'}}}, "
			tasks := fmt.Sprintf("cut: "+call+"rest: {wait: PT15S}, encode: "+call, c.once, 350, "", 700) +
				"b: {call: event, with: {target: show, event: {type: t, data: '${ $workflow.input }'}}}"
			s := &largeAnswers{chunked: c.chunked, calls: map[string]int{}}
			w := newFilmWorld(t, tasks, func(c *channel.Config) { s.Sender, c.Sender = c.Sender, s })
			defer w.Stop()
			resize := func(size int64) {
				Check(w.Checkroom.Use(map[string]claimcheck.Store{"main": &disk{Store: w.Blobs, size: size << 10}}, "main"))
				w.Sleep(time.Minute)
			}
			s.w, w.c.Durability = w, c.durability
			w.Apply(w.c)
			resize(3200)
			for i := range runs {
				w.Sleep(101 * time.Millisecond)
				w.Publish("c0", w.Large(strconv.Itoa(i), w.film))
			}
			w.Sleep(10 * time.Minute)
			letters, rewinds := w.AllLetters(), c.once == ""
			if len(letters) == 0 || len(letters)+len(w.shown) != runs || rewinds && len(w.shown) == 0 {
				t.Fatalf("%d runs have finished, and %d have failed", len(w.shown), len(letters))
			}
			for _, l := range letters {
				if !strings.Contains(l.Reason, "Payload store full") || strings.Contains(l.Reason, "again from its input") != rewinds {
					t.Errorf("the reason is %q", l.Reason)
				}
			}
			for key, n := range s.calls {
				if n > 1 {
					t.Errorf("call %s was made %d times", key, n)
				}
			}
			resize(100_000)
			w.Apply(keepingChannel(t, "c0", tasks+", added: {set: '1'}"))
			progress := w.Redrive(channel.LetterChoice{Newest: c.newest}, 0)
			if w.Sleep(5 * time.Minute); len(w.shown) != runs || !bytes.Equal(w.shown[runs-1], w.film) || len(s.calls) != 2*runs {
				t.Errorf("after the redrive (%+v), %d runs have finished with %d keys", progress, len(w.shown), len(s.calls))
			}
			w.wantNoFiles()
		})
	}
}
