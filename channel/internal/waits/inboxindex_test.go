package waits

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

func TestTheInboxIndexFindsTheFirstUnsettledAnswerAndForgetsSettledOnes(t *testing.T) {
	const backlog = 50
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, b, log := t.Context(), membackend.New(membackend.Options{}), backend.SideLog("ns/c", "u", sidelog.JoinInbox)
	_, err := b.EnsureLog(ctx, backend.Log{Name: "ns/c"})
	must(err)
	_, err = b.EnsureLog(ctx, backend.Log{Name: log})
	must(err)
	must(b.EnsureGroup(ctx, log, backend.Group{Name: "u"}))
	leader, err := b.Subscribe(ctx, log, "u", backend.Options{Window: 1})
	must(err)
	defer leader.Close()

	var indexes inboxIndexes
	var unsettled []join.Part
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 4 * inboxIndexSlack {
		// Pick the key so that a link gets two answers on average, sometimes far apart in the log.
		p := join.AnswerPart(join.KeyOf(fmt.Sprint(i/2+random.IntN(backlog))), fmt.Sprint(i), time.Now(), time.Hour)
		must(b.Publish(ctx, log, &backend.Record{Header: []backend.Header{p.Header()}}))
		unsettled = append(unsettled, p)
		for len(unsettled) > backlog || len(unsettled) > 0 && random.IntN(3) == 0 {
			rec, err := leader.Receive(ctx)
			must(err)
			must(leader.Ack(rec))
			unsettled = unsettled[1:]
		}
		want := p.Subject
		if at := slices.IndexFunc(unsettled, func(other join.Part) bool { return other.Key == p.Key }); at >= 0 {
			want = unsettled[at].Subject
		}
		if got, err := indexes.firstAnswer(ctx, b, log, p.Key, p.Subject); err != nil || got != want {
			t.Fatalf("the first answer of the link of answer %d is %q (%v), want %q", i, got, err, want)
		}
	}
	if n := len(indexes.of(log).first); n > inboxIndexSlack {
		t.Errorf("it has %d links, for a backlog of %d records", n, backlog)
	}
}
