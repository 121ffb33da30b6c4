package join_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestWaitingPartsCountForTheirProcessAndNamespace(t *testing.T) {
	const process = 100_000 // the minimum per-process limit
	var room join.Room
	open := func(namespace string, parts int) *fixture {
		j, err := join.Open(t.Context(), join.Config{
			Backend: generated{parts: parts}, Append: func(context.Context, *backend.Record) error { return nil },
			Room: &room, Namespace: namespace, Budget: func() int64 { return 1 << 20 },
		})
		if err != nil {
			t.Fatal(err)
		}
		return &fixture{Journal: j, t: t}
	}
	taken := func(f *fixture) (n int) {
		for ; n < 100 && f.add(fmt.Sprint("new-", n), 0) == nil; n++ {
		}
		return n
	}
	full := open("a", process/2-10)
	if n := taken(open("a", 0)); n != 10 {
		t.Errorf("a second join of the namespace has taken %d keys, want the 10 that were left", n)
	}
	if n := taken(open("b", process/4-20)); n != 20 {
		t.Errorf("another namespace has taken %d keys, want 20: it may have as many as remain free", n)
	}
	if c := full.add("0", 1); c == nil || c.Reason != join.Complete {
		t.Errorf("the last part of a key that waits has got %+v", c)
	}
	full.Close()
	if n := taken(open("a", 0)); n != 100 {
		t.Errorf("%d keys were taken after a journal was closed, want all", n)
	}
}

// A rejected answer would be lost: the sender has already been told "accepted", and an answer cannot be dead-lettered without its
// event.
func TestAFullNamespaceTakesALateAnswerThatComesBeforeItsEvent(t *testing.T) {
	j, err := join.Open(t.Context(), join.Config{
		Backend: generated{parts: 50_000}, Append: func(context.Context, *backend.Record) error { return nil },
		Budget: func() int64 { return 1 << 20 },
	})
	if err != nil {
		t.Fatal(err)
	}
	add := func(p join.Part) *join.Claim {
		c, err := j.Add(t.Context(), &p, &backend.Record{Header: []backend.Header{p.Header()}})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	if c := add(join.AcceptedPart(join.KeyOf("other"), "1", time.Now(), time.Hour)); c == nil || c.Reason != join.Full {
		t.Fatalf("the namespace is not full: %+v", c)
	}
	add(join.AnswerPart(join.KeyOf("link"), "2", time.Now(), time.Hour))
	if c := add(join.AcceptedPart(join.KeyOf("link"), "3", time.Now(), time.Hour)); c == nil || c.Reason != join.Complete {
		t.Errorf("the event has got %+v, want its answer", c)
	}
}
