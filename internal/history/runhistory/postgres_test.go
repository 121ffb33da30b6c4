//go:build !lean

package runhistory

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/postgrestest"
	"github.com/sidestep-dev/sidestep/with/postgres"
)

func TestPostgreSQLIsUsedOnceItsPasswordIsRight(t *testing.T) {
	url, file := postgrestest.New(t).URL(t), filepath.Join(t.TempDir(), "password")
	k := keeper(t)
	k.Postgres = postgres.Open
	k.Secrets = func(context.Context, string, string) (map[string]string, error) {
		return map[string]string{"password": file}, nil
	}
	use(t, k, `{maxBytes: 5Mi, postgres: {url: "`+url+`", secret: login}}`)
	for _, password := range []string{"wrong", postgrestest.Password} {
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		k.sweep(t.Context())
		if h := k.health.Load(); (h.err == nil && h.MaxBytes == 5<<20) != (password != "wrong") {
			t.Fatalf("with the password %q: %+v", password, h)
		}
	}
	db, _ := k.Source("shop")
	if err := db.Write(t.Context(), &history.Batch{Entries: []history.Entry{{Ended: time.Now()}}}); err != nil {
		t.Fatal(err)
	}
	use(t, k, "{}")
	if k.sweep(t.Context()); k.health.Load().Bytes != 0 {
		t.Error("the run has gone to SQLite, or PostgreSQL is still in use")
	}
}

func TestKeeper_UsesPostgreSQLAsItIsHosted(t *testing.T) {
	server := postgrestest.New(t)
	t.Setenv("PGPASSWORD", postgrestest.Password)
	for name, hosts := range map[string]func(*testing.T) string{
		"behind PgBouncer": func(t *testing.T) string { return server.PgBouncer(t).Address() },
		"a standby first":  func(t *testing.T) string { return server.Standby(t).Address() + "," + server.Address() },
	} {
		t.Run(name, func(t *testing.T) {
			url, hosts, k := server.URL(t), hosts(t), keeper(t)
			k.Postgres = postgres.Open
			use(t, k, `postgres: {url: "`+strings.Replace(url, server.Address(), hosts, 1)+`"}`)
			db, _ := k.Source("shop")
			for _, key := range []history.Key{{Run: "1"}, {Run: "2"}} {
				err := db.Write(t.Context(), &history.Batch{Entries: []history.Entry{{Key: key, Ended: time.Now()}}})
				_, unread := db.Run(t.Context(), key)
				k.sweep(t.Context())
				if err := errors.Join(err, unread, k.health.Load().err); err != nil {
					t.Fatal(err)
				}
			}
			direct, runs := postgrestest.Open(url), 0
			defer direct.Close()
			if err := direct.QueryRow("SELECT count(*) FROM sidestep_runs").Scan(&runs); runs != 2 {
				t.Errorf("the schema of search_path has %d runs, want 2: %v", runs, err)
			}
		})
	}
}
