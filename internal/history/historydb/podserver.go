package historydb

import (
	"context"
	"crypto/tls"
	"encoding/gob"
	"fmt"
	"log/slog"
	"net"
	"net/http"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// This file lets the dispatchers of a cluster share one SQLite: Serve runs in the pod that has the volume, and Client is
// their history.Store.
//
// Each method is one POST with a request and a response in gob, which skips the fields that an older release does not know.
// Both sides show the certificate of the Secret sidestep-history. The pod has no other credentials and no settings: each
// request names the cap. Users' rights are checked by the dispatcher that they ask.

// Server offers a database to Clients.
type Server struct {
	DB *DB
	// Certificates is a folder.
	Certificates string
	Logger       *slog.Logger
}

// Serve answers until ctx ends. health is for the kubelet, and says only that the process runs: of a database that
// fails, dispatchers are to hear the reason.
func (s *Server) Serve(ctx context.Context, clients, health net.Listener) error {
	group, ctx := errgroup.WithContext(ctx)
	serve := func(l net.Listener, h http.Handler) {
		server := &http.Server{Handler: h, ReadTimeout: podTimeout, WriteTimeout: podTimeout, ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelWarn)}
		context.AfterFunc(ctx, func() { server.Close() }) // a write that is cut off is sent again
		group.Go(func() error {
			if err := server.Serve(l); ctx.Err() == nil {
				return err
			}
			return nil
		})
	}
	mux := http.NewServeMux()
	mux.Handle("POST /v1/{method}", s.handler())
	config := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return readTLS(s.Certificates) }}
	serve(tls.NewListener(clients, config), panics.Handler(s.Logger, mux))
	serve(health, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	return group.Wait()
}

func (s *Server) handler() http.HandlerFunc {
	// Batches, runs, lists and counts may be large, so few are in memory at once.
	places := map[string]chan struct{}{
		"write": make(chan struct{}, 2), "run": make(chan struct{}, 2), "list": make(chan struct{}, 4), "count": make(chan struct{}, 4),
	}
	places["run-page"] = places["run"]
	return func(w http.ResponseWriter, r *http.Request) {
		method := r.PathValue("method")
		if place := places[method]; place != nil {
			select {
			case place <- struct{}{}:
				defer func() { <-place }()
			case <-r.Context().Done():
				return
			}
		}
		var in podRequest
		if err := gob.NewDecoder(http.MaxBytesReader(w, r.Body, maxMessage)).Decode(&in); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		out, err := s.perform(r.Context(), method, &in)
		if err != nil {
			out.Failure = failureOf(err)
		}
		_ = gob.NewEncoder(w).Encode(&out) // the client notices
	}
}

func (s *Server) perform(ctx context.Context, method string, in *podRequest) (out podResponse, err error) {
	if in.MaxBytes > 0 {
		s.DB.SetMaxBytes(in.MaxBytes)
	}
	switch method {
	case "write":
		err = s.DB.Write(ctx, &in.Batch)
	case "list":
		out.List, err = s.DB.List(ctx, in.Query)
	case "run":
		out.Run, err = s.DB.Run(ctx, in.Key)
	case "run-page":
		out.Run, err = s.DB.RunPage(ctx, in.Key, in.Skip)
	case "count":
		out.Counts, err = s.DB.Count(ctx, in.Query, in.Grouping)
	case "forget":
		err = s.DB.Forget(ctx, in.Key)
	case "extent":
		out.Extent, err = s.DB.Extent(ctx, in.Query)
	case "sweep":
		err = s.DB.Sweep(ctx)
	default:
		err = fmt.Errorf("the pod of history is of a release without %q", method)
	}
	return out, err
}
