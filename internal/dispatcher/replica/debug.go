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

// The debug pages show sensitive details of events, such as their subjects and destinations. The ?namespace= parameter restricts
// a page to one namespace.

// Guard reports whether a request may see the events of a namespace; "" means all namespaces. If it returns false, it has already
// written the response.
type Guard func(w http.ResponseWriter, r *http.Request, namespace string) bool

// guardedFor limits how long a debug page streams. The caller must then reconnect, so that its permissions are checked again.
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

// maxDeadLetters limits how many dead letters one request lists, because their events stay in memory during the request.
const maxDeadLetters = 1000

// deadLetters writes the stored dead letters (those without a sink) as JSON lines. The parameters ?channel=, ?subscription= and
// ?limit= narrow the list.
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
			return // the client has disconnected
		}
	}
}
