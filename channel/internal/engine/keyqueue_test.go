package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Successive readers scan a side log and requeue the events that are not due. New events arrive, and some are stored twice.
// Whatever the record order, each key's events must finish in order. An event may repeat only after a change of reader.
func TestQueuesKeepTheOrderOfAKey(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := newKeyQueues(1, "0", true)
		var log []backend.Record
		store := func(key, id string, number uint64) {
			log = append(log, backend.Record{Key: key, Data: []byte(id), Header: []backend.Header{l.header(number)}})
			if r.IntN(5) == 0 {
				log = append(log, log[len(log)-1])
			}
		}
		accepted, done := map[string][]string{}, map[string][]string{}
		for step := 0; step < 200 || len(log) > 0; step++ {
			if step < 200 {
				key, id := fmt.Sprint(r.IntN(4)), fmt.Sprint(step)
				accepted[key] = append(accepted[key], id)
				number := l.follow(key)
				if number == 0 {
					number = l.put(key, 0, time.Time{})
				}
				store(key, id, number)
			}
			if step%50 == 49 && step < 200 && seed%2 > 0 { // a new reader takes over
				l = newKeyQueues(1, fmt.Sprint(step), false)
				for own := false; !own; {
					var number uint64
					if number, own = l.enter(&log[0]); !own {
						rec := log[0]
						rec.Header = []backend.Header{l.header(number)}
						log = append(log[1:], rec)
					}
				}
				l.known.Store(true)
			}
			for range r.IntN(3) {
				if len(log) == 0 {
					break
				}
				rec := log[0]
				log = log[1:]
				number, _ := l.enter(&rec)
				switch l.rankOf(rec.Key, number) {
				case rankBehind:
					log = append(log, rec)
				case rankFirst:
					if r.IntN(3) == 0 { // the event has to wait again
						store(rec.Key, string(rec.Data), l.put(rec.Key, number, time.Time{}))
						continue
					}
					done[rec.Key] = append(done[rec.Key], string(rec.Data))
					l.remove(rec.Key, number)
				case rankDone:
				}
			}
		}
		for key, want := range accepted {
			if seed%2 > 0 {
				done[key] = firsts(done[key])
			}
			if !slices.Equal(done[key], want) {
				t.Fatalf("seed %d: key %s: done were %v, want %v", seed, key, done[key], want)
			}
		}
		if events, due := l.left(); events != 0 || due != neverDue {
			t.Fatalf("seed %d: %d events are left, due at %d", seed, events, due)
		}
	}
}

// firsts returns the first occurrence of each id, in order.
func firsts(all []string) (once []string) {
	for _, id := range all {
		if !slices.Contains(once, id) {
			once = append(once, id)
		}
	}
	return once
}
