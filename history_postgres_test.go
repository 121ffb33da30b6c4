//go:build !lean

package sidestep_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/postgrestest"
	"github.com/sidestep-dev/sidestep/with/postgres"
)

func TestRunsGoOnWhilePostgreSQLIsAwayAndAreRecordedLater(t *testing.T) {
	t.Parallel()
	server, password := postgrestest.New(t), filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(postgrestest.Password), 0o600); err != nil {
		t.Fatal(err)
	}
	c := config(t, twice+fmt.Sprintf(
		"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {run-history: 'postgres: {url: %q, passwordFile: %q}'}}",
		server.URL(t), password))
	c.Postgres = postgres.Open
	server.Stop()
	during(t, c, program.run)
	during(t, c, func(p program) {
		p.run()
		server.Start(t)
		p.awaitCompleted(2)
	})
}
