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
// Each method is one POST, encoded with gob, which skips fields that an older release does not know. Both sides present the
// certificate from the Secret sidestep-history. The pod has no other credentials and no settings, so each request carries the
// size cap. User permissions are checked by the dispatcher, not here.

// Server offers a database to Clients.
type Server struct {
	DB *DB
	// Certificates is the directory with CertificateFile and TrustFile.
	Certificates string
	Logger       *slog.Logger
}

// Serve handles requests until ctx ends. The health listener tells the kubelet only that the process is running. It ignores
// database failures, because the pod must stay reachable for dispatchers to receive the error.
func (s *Server) Serve(ctx context.Context, clients, health net.Listener) error {
	group, ctx := errgroup.WithContext(ctx)
	serve := func(l net.Listener, h http.Handler) {
		server := &http.Server{Handler: h, ReadTimeout: podTimeout, WriteTimeout: podTimeout, ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelWarn)}
		context.AfterFunc(ctx, func() { server.Close() }) // Closing abruptly is safe, as clients retry interrupted writes.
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
	// Batches, runs, lists and counts may be large, so limit how many are in memory at once.
	slots := map[string]chan struct{}{
		"write": make(chan struct{}, 2), "run": make(chan struct{}, 2), "list": make(chan struct{}, 4), "count": make(chan struct{}, 4),
	}
	slots["run-page"] = slots["run"]
	return func(w http.ResponseWriter, r *http.Request) {
		method := r.PathValue("method")
		if slot := slots[method]; slot != nil {
			select {
			case slot <- struct{}{}:
				defer func() { <-slot }()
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
		_ = gob.NewEncoder(w).Encode(&out) // Ignore the error: the client notices a truncated response itself.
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
