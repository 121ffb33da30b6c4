package replica

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// readiness is the state behind /readyz. It starts not ready.
type readiness struct {
	begun    atomic.Bool
	stopping atomic.Bool
}

var (
	errStarting = errors.New("starting")
	errStopping = errors.New("stopping")
)

func (r *readiness) check(further func() error) error {
	switch {
	case r.stopping.Load():
		return errStopping
	case !r.begun.Load():
		return errStarting
	case further != nil:
		return further()
	}
	return nil
}

// metricsHandler serves /metrics. Gathering the metrics takes a lot of memory, so concurrent scrapes share one result.
func (r *Replica) metricsHandler() http.Handler {
	return adminapi.LimitedHandler(promhttp.HandlerFor(r.Registry, promhttp.HandlerOpts{CoalesceGather: true}))
}

// adminHandler serves /healthz, /readyz, /metrics, the debug pages, the routes of adminapi, and
// Life.Handlers.
func (r *Replica) adminHandler(life *Life) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		if err := r.Dispatcher.Stalled(); err != nil {
			r.Logger.Error("/healthz fails until the process is restarted", "error", err)
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := r.ready.check(life.Ready); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		if life.Outages != nil {
			if err := life.Outages(); err != nil {
				fmt.Fprintln(w, "degraded:", err)
				return
			}
		}
		fmt.Fprintln(w, "ok")
	})
	mux.Handle("GET /metrics", r.metricsHandler())
	mux.Handle("GET /debug/hops", guarded(life.Guard, r.hops.Serve))
	mux.Handle("GET /debug/dead-letters", guarded(life.Guard, func(w http.ResponseWriter, req *http.Request, namespace string) {
		adminapi.Limited(w, req, adminapi.Choice{Namespace: namespace, Limit: maxDeadLetters}, func(w http.ResponseWriter, req *http.Request) {
			r.deadLetters(w, req, namespace)
		})
	}))
	o := &operator{r, life}
	mux.Handle("/api/v1/", adminapi.Handler(o, guardAPI(life)))
	history := adminapi.HistoryHandler(historian{o}, guardAPI(life))
	mux.Handle("GET "+adminapi.EventsPath, history)
	mux.Handle("GET "+adminapi.ActivityPath, history)
	mux.Handle("GET "+adminapi.AttemptsPath, adminapi.AttemptsHandler(o.attempts, guardAPI(life)))
	mux.Handle("POST "+adminapi.TryNowPath, adminapi.TryNowHandler(o.tryNow, guardAPI(life)))
	mux.Handle("POST "+adminapi.ReleasePath, adminapi.ReleaseHandler(o.release, guardAPI(life)))
	mux.Handle("POST "+adminapi.SendPath, adminapi.SendHandler(r.send, guardAPI(life)))
	mux.Handle("GET "+adminapi.HoursPath, adminapi.HoursHandler(r.history.Hours, guardAPI(life)))
	mux.Handle("GET "+adminapi.WorkflowsPath, adminapi.WorkflowsHandler(o.workflows, guardAPI(life)))
	mux.Handle("GET "+adminapi.ShadowsPath, adminapi.ShadowHandler(o.shadows, guardAPI(life)))
	joins := adminapi.JoinsHandler(o, guardAPI(life))
	mux.Handle(adminapi.JoinsPath, joins)
	mux.Handle(adminapi.JoinsPath+"/", joins)
	runs := adminapi.RunsHandler(o, guardAPI(life))
	mux.Handle(adminapi.RunsPath, runs)
	mux.Handle(adminapi.RunsPath+"/", runs)
	recorded := adminapi.ArchiveHandler(archive{o}, archive{o}.why, guardAPI(life))
	mux.Handle(adminapi.ReachPath, recorded)
	mux.Handle(adminapi.ReachPath+"/", recorded)
	replay := adminapi.ReplayHandler(o, guardAPI(life))
	mux.Handle(adminapi.DeliveredPath, replay)
	mux.Handle(adminapi.ReplayPath, replay)
	for pattern, h := range life.Handlers {
		mux.Handle(pattern, h)
	}
	if life.Front != nil {
		return life.Front(mux)
	}
	return mux
}
