package historydb

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// seldom returns the zero value three times in four.
func seldom[T any](r *rand.Rand, of ...T) (none T) { return pick(r, none, none, none, pick(r, of...)) }

// agreesWithTheModel writes entries twice and in random order, then checks query results against a simple loop over the runs.
func agreesWithTheModel(f fixture) {
	r := rand.New(rand.NewPCG(1, 2))
	var entries []history.Entry
	var runs []history.Summary
	for i := range 100 {
		e := order(i / 2 * 7) // each pair of runs shares an id and a start time
		e.Key = history.Key{Namespace: pick(r, "shop", "zoo", "bank"), Flow: pick(r, "order", "refund"), Run: fmt.Sprint(i)}
		e.Status, e.Definition, e.Labels["land"] = history.Unfinished, pick(r, "d1", "d2"), pick(r, "de", "fr")
		activations := []history.Entry{e}
		for j := range r.IntN(3) {
			activations = append(activations, next(activations[j], history.Unfinished))
			activations[j+1].Labels, activations[j+1].Labelled = seldom(r, map[string]string{"land": pick(r, "de", "fr")}), activations[j+1].Ended
		}
		activations[len(activations)-1].Status = pick(r, history.Statuses()...)
		var s history.Summary
		for j := range activations {
			s.Add(&activations[j])
		}
		entries, runs = slices.Concat(entries, activations, activations), append(runs, s)
	}
	r.Shuffle(len(entries), func(i, j int) { entries[i], entries[j] = entries[j], entries[i] })
	for batch := range slices.Chunk(entries, 87) {
		f.write(batch...)
	}
	moment := func() time.Time { return seldom(r, noon.Add(2*time.Minute), order(7*r.IntN(50)).Began) }
	for range 250 {
		q := history.Query{
			Namespaces: seldom(r, []string{"shop"}, []string{"zoo", "bank"}, []string{"none"}), Flow: seldom(r, "order"),
			ID: seldom(r, "", "14"), Source: seldom(r, "", "", "/shop", "/other"), Definition: seldom(r, "d2"),
			Statuses: seldom(r, history.Statuses()[:2], history.Statuses()[2:]), Since: moment(), Until: moment(), EndedSince: moment(), EndedUntil: moment(),
			Labels:     seldom(r, map[string]string{"land": "de"}, map[string]string{"land": "fr", "customer": "0"}),
			SlowerThan: seldom(r, time.Millisecond, time.Second-1, time.Second, 90*time.Second), Limit: pick(r, 0, 11),
		}
		chosen := slices.DeleteFunc(slices.Clone(runs), func(s history.Summary) bool { return !chooses(&q, &s) })
		f.wantList(q, chosen)
		f.wantCounts(q, history.Grouping{Every: pick(r, 0, 2*time.Minute, 10*time.Second), Version: seldom(r, true)}, chosen)
	}
}

func chooses(q *history.Query, s *history.Summary) bool {
	is := func(want, got string) bool { return want == "" || want == got }
	return is(q.Flow, s.Flow) && is(q.ID, s.ID) && is(q.Source, s.Source) && is(q.Definition, s.Definition) &&
		is(q.Labels["land"], s.Labels["land"]) && is(q.Labels["customer"], s.Labels["customer"]) &&
		(q.Namespaces == nil || slices.Contains(q.Namespaces, s.Namespace)) && (q.Statuses == nil || slices.Contains(q.Statuses, s.Status)) &&
		!s.Started.Before(q.Since) && (q.Until.IsZero() || s.Started.Before(q.Until)) &&
		!s.Ended.Before(q.EndedSince) && (q.EndedUntil.IsZero() || !s.Ended.IsZero() && s.Ended.Before(q.EndedUntil)) &&
		(q.SlowerThan == 0 || s.Ended.Sub(s.Started) > q.SlowerThan)
}

func (f fixture) wantList(q history.Query, want []history.Summary) {
	var got []history.Summary
	for {
		page, err := f.db.List(f.Context(), q)
		f.must(err)
		if len(page) == 0 || len(got) > len(want) {
			break
		}
		got, q.After = append(got, page...), page[len(page)-1].Cursor
	}
	if !slices.IsSortedFunc(got, func(a, b history.Summary) int { return b.Started.Compare(a.Started) }) {
		f.Errorf("the list of %s is out of order", toJSON(q))
	}
	texts := func(list []history.Summary) (all []string) {
		for _, s := range list {
			s.Cursor = ""
			all = append(all, toJSON(s))
		}
		slices.Sort(all)
		return all
	}
	f.same("the list of "+toJSON(q), texts(got), texts(want))
}

func (f fixture) wantCounts(q history.Query, by history.Grouping, runs []history.Summary) {
	got, want := make(map[history.Count]int64), make(map[history.Count]int64)
	for _, s := range runs {
		c := history.Count{Status: s.Status}
		if by.Every > 0 {
			c.From = s.Started.Truncate(by.Every)
		}
		if by.Version {
			c.Namespace, c.Flow, c.Definition, c.Version = s.Namespace, s.Flow, s.Definition, s.Version
		}
		want[c]++
	}
	counts, err := f.db.Count(f.Context(), q, by)
	f.must(err)
	for _, c := range counts {
		n := c.Runs
		c.Runs = 0
		got[c] = n
	}
	if !maps.Equal(got, want) {
		f.Fatalf("the counts of %s by %+v:\n got %v\nwant %v", toJSON(q), by, got, want)
	}
}
