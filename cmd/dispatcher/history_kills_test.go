package main

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestThroughKillsEveryAcceptedRunIsInHistoryOnceWithItsEnd(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		if r.URL.Path == "/refuse" {
			w.WriteHeader(http.StatusBadRequest)
		}
		return r.URL.Path == "/refuse"
	})
	i := install(t, workflowYAML("order", "", `do:
- charge: {`+s.post("charge", ".")+`}
- rest: {if: .n % 5 == 0, wait: PT1.1S}
- decline: {if: .n % 3 == 1, raise: {error: {type: 'https://shop/declined', status: 402}}}
- break: {if: .n % 3 == 2, `+s.post("refuse", ".")+`}`), "")
	ends := []history.Status{history.Completed, history.Faulted, history.Dead}
	var mu sync.Mutex
	accepted, posted := map[string]history.Status{}, 0
	post := func(last int) (more bool) {
		mu.Lock()
		posted++
		n := posted
		mu.Unlock()
		id := fmt.Sprint("order-", n)
		status, _ := ask(http.MethodPost, "http://"+i.listen+"/default/order", fmt.Appendf(nil, `{"n":%d}`, n), "Idempotency-Key", id)
		mu.Lock()
		defer mu.Unlock()
		if status == http.StatusAccepted {
			accepted[id] = ends[n%3]
		}
		return status == http.StatusAccepted && n < last
	}
	for round := range scaled(2, 6) {
		i.start(t)
		var senders sync.WaitGroup
		for range 4 {
			senders.Go(func() {
				for post(150 * (round + 1)) {
				}
			})
		}
		await.For(t, "a hundred more runs", func() bool { return len(s.keysOf("/charge")) > 100*(round+1) })
		i.kill()
		senders.Wait()
	}
	i.start(t)
	api, wrong := adminapi.Client{URL: "http://" + i.admin}, ""
	defer func() { t.Log(len(accepted), "runs were accepted", wrong) }()
	await.For(t, "history to have each run", func() bool {
		runs, err := api.Summaries(t.Context(), adminapi.Choice{Limit: adminapi.MaxListed}, adminapi.RunFilter{})
		byID := map[string][]history.Summary{}
		for _, r := range runs {
			byID[r.ID] = append(byID[r.ID], r)
		}
		wrong = ""
		for id, end := range accepted {
			if got := byID[id]; len(got) != 1 || got[0].Status != end || got[0].Calls == 0 {
				wrong = fmt.Sprintf("%s: got %+v, %v; want it %s", id, got, err, end)
				break
			}
		}
		return wrong == ""
	})
}

// recordedData waits for a run to end, and returns its recorded history as plain text.
func (i *installation) recordedData(t *testing.T, id string) (text string) {
	var found adminapi.Recorded
	await.For(t, "the history of "+id, func() bool {
		found, _ = (&adminapi.Client{URL: "http://" + i.admin}).Recorded(t.Context(), adminapi.Choice{ID: id}, true)
		return len(found.Runs) > 0 && found.Runs[0].Status != history.Unfinished
	})
	for _, e := range found.Runs[0].Entries {
		for _, s := range append(e.Steps, history.Step{Error: e.Error, Input: e.Input, Output: e.Output}) {
			text += fmt.Sprint(s.Target, s.Error)
			for _, d := range []*history.Data{s.Input, s.Output} {
				if d != nil {
					text += fmt.Sprint(d.Attributes, string(d.Body))
				}
			}
		}
	}
	return text
}
