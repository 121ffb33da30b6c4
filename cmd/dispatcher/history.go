//go:build !nocluster && !lean

package main

import (
	"context"
	"errors"
	"net"
	"path/filepath"

	"github.com/sidestep-dev/sidestep/internal/history/historydb"
	"github.com/sidestep-dev/sidestep/internal/standalone/cli"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

// The mount path of the Secret sidestep-history, and the help text of the flags that override that path.
const (
	historyCertificates      = "/etc/sidestep/history"
	historyCertificatesUsage = "`FOLDER` with " + historydb.CertificateFile + " and " + historydb.TrustFile +
		", by which dispatchers and the pod of history know each other"
)

var historyCommand = cli.Command{
	Name:  "history",
	About: "keep the history of a cluster's runs",
	Run:   runHistory,
}

func runHistory(ctx context.Context, p cli.Program, args []string) (err error) {
	var s historydb.Server
	f, finish := newFlags("history", "A SQLite database with the runs that dispatchers record, until SIGTERM.", p.Stderr)
	data := f.String("data", "/data", "`FOLDER` of the database")
	listen := f.String("listen", ":7443", "`ADDRESS` for dispatchers")
	health := f.String("health", ":8081", "`ADDRESS` of /healthz")
	f.StringVar(&s.Certificates, "certificates", historyCertificates, historyCertificatesUsage)
	if s.Logger, err = finish(args); err != nil {
		return err
	}
	clients, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	defer clients.Close()
	probes, err := net.Listen("tcp", *health)
	if err != nil {
		return err
	}
	s.DB = historydb.SQLite(sqlite.Open, filepath.Join(*data, "history.db"), s.Logger)
	s.Logger.Info("keeping the history of runs", "data", *data, "address", clients.Addr().String())
	return errors.Join(s.Serve(ctx, clients, probes), s.DB.Close())
}
