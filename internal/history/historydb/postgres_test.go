//go:build !lean

package historydb

import (
	"database/sql"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/postgrestest"
)

func onPostgres(t testing.TB, server *postgrestest.Server) fixture {
	url := server.URL(t)
	return newFixture(t, PostgreSQL(func() (*sql.DB, error) { return postgrestest.Open(url), nil }, "", quiet))
}

func TestPostgreSQL(t *testing.T) {
	server := postgrestest.New(t)
	for name, holds := range properties {
		t.Run(name, func(t *testing.T) { holds(onPostgres(t, server)) })
	}
	t.Run("the manual's queries work", func(t *testing.T) { answersGrafana(onPostgres(t, server)) })
	t.Run("processes begin together and write the same runs", func(t *testing.T) {
		f := onPostgres(t, server)
		var all sync.WaitGroup
		for range 4 {
			db := f.another().db
			all.Go(func() {
				for i := range 10 {
					if err := db.Write(t.Context(), &history.Batch{Entries: orders(5*i, 5*i+10, 0)}); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		f.same("counted", f.total(history.Query{}), 55)
		f.wantRows(55, "runs", "stints", "labels")
	})
	t.Run("it goes on when the server is back", func(t *testing.T) {
		f := onPostgres(t, server)
		f.write(order(1))
		server.Stop()
		for range 2 {
			if err := f.db.Write(t.Context(), &history.Batch{Entries: orders(2, 3, 0)}); err == nil || strings.Contains(err.Error(), postgrestest.Password) {
				t.Errorf("a write without a server: %v", err)
			}
		}
		server.Start(t)
		f.write(order(2))
		f.same("runs", f.ids(history.Query{}), []string{"2", "1"})
	})
}
