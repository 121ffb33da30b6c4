package replica

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
)

// The debug pages show sensitive details of events: their subjects, and where they went. Each takes
// ?namespace=, and then shows only that namespace's events.

// Guard decides whether a request may see the events of a namespace; "" means all namespaces. If it
// refuses, it has written the answer.
type Guard func(w http.ResponseWriter, r *http.Request, namespace string) bool

// guardedFor is how long a page goes on for a caller that was admitted: after that it has to be
// asked for again, with rights as they are then.
const guardedFor = time.Hour

// guarded serves a debug page to the callers that the guard admits. A nil guard admits all.
func guarded(guard Guard, page func(w http.ResponseWriter, r *http.Request, namespace string)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		namespace := namespaceOf(r)
		if guard != nil {
			if !guard(w, r, namespace) {
				return
			}
			ctx, cancel := context.WithTimeout(r.Context(), guardedFor)
			defer cancel()
			r = r.WithContext(ctx)
		}
		page(w, r, namespace)
	})
}

// namespaceOf returns the namespace in a request's ?namespace=, or else in its ?channel=.
func namespaceOf(r *http.Request) string {
	q := r.URL.Query()
	if namespace := q.Get("namespace"); namespace != "" {
		return namespace
	}
	namespace, _, _ := strings.Cut(q.Get("channel"), "/")
	return namespace
}

// maxDeadLetters limits the dead letters that one request lists: its events are held meanwhile.
const maxDeadLetters = 1000

// deadLetters lists the dead letters that are kept for want of a sink, one JSON object a
// line: of one ?channel= and ?subscription=, and at most ?limit= of them.
func (r *Replica) deadLetters(w http.ResponseWriter, req *http.Request, namespace string) {
	asked := req.URL.Query()
	q := channel.DeadLetterQuery{Namespace: namespace, Channel: asked.Get("channel"), Subscription: asked.Get("subscription")}
	if limit := asked.Get("limit"); limit != "" {
		n, err := strconv.Atoi(limit)
		if err != nil || n < 1 || n > maxDeadLetters {
			http.Error(w, fmt.Sprintf("limit is %.32q: want a number from 1 to %d", limit, maxDeadLetters), http.StatusBadRequest)
			return
		}
		q.Limit = n
	}
	all, err := r.Dispatcher.DeadLetters(req.Context(), q)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/jsonl")
	lines := json.NewEncoder(w)
	for i := range all {
		if lines.Encode(&all[i]) != nil {
			return // the client has left
		}
	}
}
