package join

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// An event and an answer may be accepted within the same millisecond, and the earlier one must win.
func TestStoredLettersKeepTheOrderOfTheirSending(t *testing.T) {
	t.Parallel()
	sent := time.Unix(1_800_000_000, 123_456_789)
	answer := AnswerPart(KeyOf("link"), "id", sent, time.Hour)
	answer.Keys = answer.Keys.With(KeyOf("mailbox"))
	for _, p := range []Part{answer, PartFor(KeyOf("mailbox"), LetterRole, KeyOf("listen"), "/", "id", sent, sent)} {
		stored, ok := PartOf(&backend.Record{Header: []backend.Header{p.Header()}})
		if !ok || !stored.Since.Equal(sent) {
			t.Errorf("%+v was sent at %v, and is stored as %+v", p, sent, stored)
		}
	}
}

// Runs are added and removed at random. An event's key must be due if and only if a run is listening to it.
func TestListenersFollowTheRunsThatWait(t *testing.T) {
	t.Parallel()
	now, random := time.Now(), rand.New(rand.NewPCG(1, 0))
	j := &Journal{x: newIndex(now, new(Room).enter("ns"))}
	events := []Key{KeyOf("a"), KeyOf("b"), KeyOf("c")}
	waiting := map[Key]Part{}
	for round := range 2000 {
		mailbox := KeyOf(strconv.Itoa(random.IntN(6)))
		if p, waits := waiting[mailbox]; waits {
			j.x.end(mailbox, []ID{p.ID}, true, now)
			delete(waiting, mailbox)
		} else {
			p = RunPart(mailbox, strconv.Itoa(round), "id", Keys("").With(events[random.IntN(3)]).With(events[random.IntN(3)]), now, now.Add(time.Hour))
			j.x.insert(&p, 1, now)
			waiting[mailbox] = p
		}
		for _, k := range events {
			got := j.Listeners(k)
			want := 0
			for mailbox, p := range waiting {
				if p.Keys.Has(k) {
					want++
				}
				if slices.Contains(got, mailbox) != p.Keys.Has(k) {
					t.Fatalf("round %d: the listeners of %s are %v, and %s listens to %s", round, k, got, mailbox, p.Keys)
				}
			}
			e := PartFor(k, EventRole, k, "/", strconv.Itoa(round), now, now.Add(time.Minute))
			if j.x.insert(&e, 1, now); len(got) != want || j.x.isDueAtOnce(k) != (want > 0) {
				t.Fatalf("round %d: %s has %d listeners, want %d; its event is due: %t", round, k, len(got), want, j.x.isDueAtOnce(k))
			}
			j.x.end(k, []ID{e.ID}, true, now)
		}
	}
}
