package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// approver responds 202 to each event, and posts to the event's answer link after a delay.
type approver struct {
	ctx   context.Context
	delay time.Duration
}

func (a *approver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	link := r.Header.Get("Ce-Answerlink")
	if _, err := io.Copy(io.Discard, r.Body); err != nil || link == "" {
		http.Error(w, "want a whole event with a link", http.StatusInternalServerError)
		return
	}
	w.WriteHeader(http.StatusAccepted)
	go func() {
		for sleep.For(a.ctx, a.delay) && !a.click(link) {
		}
	}()
}

// click posts an approval to link. It returns false if the caller should retry.
func (a *approver) click(link string) bool {
	r, err := http.NewRequestWithContext(a.ctx, http.MethodPost, link+"?answer=approved", http.NoBody)
	if err != nil {
		return true
	}
	res, err := httpClient.Do(r)
	if err != nil {
		return false
	}
	_, _ = io.Copy(io.Discard, res.Body)
	res.Body.Close()
	return res.StatusCode < http.StatusInternalServerError
}

// unjoin receives an event in which a join has combined several events, and responds with the first of them. The response's Ce-Way header
// lists the steps that each of them went through.
func unjoin(w http.ResponseWriter, r *http.Request) {
	var joined struct {
		Parts []struct {
			Outcome string
			Event   struct {
				ID, Source, Type, Sum, Way string
				Data                       string // a string suffices, because the test client only sends text
			}
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&joined); err != nil || len(joined.Parts) == 0 {
		http.Error(w, fmt.Sprint("want a joined event: ", err), http.StatusInternalServerError)
		return
	}
	first, way := joined.Parts[0].Event, ""
	for _, p := range joined.Parts {
		if p.Event.ID != first.ID {
			p.Event.Way = "of another event"
		}
		way += "(" + cmp.Or(p.Event.Way, p.Outcome) + ")"
	}
	for name, v := range map[string]string{
		"Ce-Id": first.ID, "Ce-Source": first.Source, "Ce-Type": first.Type, "Ce-Specversion": "1.0",
		sumHeader: first.Sum, wayHeader: way, "Content-Type": "application/octet-stream",
	} {
		w.Header().Set(name, v)
	}
	_, _ = io.WriteString(w, first.Data)
}
