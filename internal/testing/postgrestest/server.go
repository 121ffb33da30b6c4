// Package postgrestest runs a real PostgreSQL for a test.
package postgrestest

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
	"github.com/sidestep-dev/sidestep/with/postgres"
)

// Password is the password of the user in a Server's URLs.
const Password = "a pass/word"

// Server is a PostgreSQL server that listens on loopback until its test ends.
type Server struct {
	bin, dir, address string
	process           *exec.Cmd
	schemas           atomic.Int32
}

// New starts a server. It skips the test with -short, or if PostgreSQL is not installed.
func New(t testing.TB) *Server {
	t.Helper()
	if testing.Short() {
		t.Skip("needs PostgreSQL: run it without -short")
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append([]string{path}, found...) // least preferred: it may be a link without the other programs beside it
	}
	if len(found) == 0 {
		t.Skip("needs PostgreSQL's initdb: apt-get install postgresql")
	}
	s := newServer(t, filepath.Dir(found[len(found)-1]))
	must(t, os.WriteFile(filepath.Join(s.dir, "password"), []byte(Password), 0o644))
	out, err := s.command(t, "initdb", "-D", "data", "-U", "sidestep", "--pwfile=password", "-A", "scram-sha-256", "-E", "UTF8", "--no-locale", "--no-sync").CombinedOutput()
	if err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	s.Start(t)
	return s
}

func newServer(t testing.TB, bin string) *Server {
	s := &Server{bin: bin}
	var err error
	s.dir, err = os.MkdirTemp("", "postgres") // not t.TempDir, which a server that runs as user "nobody" cannot access
	must(t, err)
	t.Cleanup(func() {
		s.Stop()
		os.RemoveAll(s.dir)
	})
	s.address, err = freeport.Address()
	must(t, err)
	return s
}

func (s *Server) command(t testing.TB, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = s.dir
	must(t, confine(cmd))
	return cmd
}

// Start starts the server again after Stop.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	host, port, _ := net.SplitHostPort(s.address)
	s.serve(t, s.command(t, "postgres", "-D", "data", "-h", host, "-p", port, "-k", "", "-c", "fsync=off"))
}

// Address returns the server's HOST:PORT.
func (s *Server) Address() string { return s.address }

// Standby starts a read-only replica of s.
func (s *Server) Standby(t testing.TB) *Server {
	t.Helper()
	standby := newServer(t, s.bin)
	backup := standby.command(t, "pg_basebackup", "-D", "data", "-d", s.url(), "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	backup.Env = []string{"PGPASSWORD=" + Password}
	must(t, backup.Run())
	standby.Start(t)
	return standby
}

// PgBouncer starts a pooler in front of s. It is in transaction mode, and resets the session after each transaction.
func (s *Server) PgBouncer(t testing.TB) *Server {
	t.Helper()
	path, err := exec.LookPath("pgbouncer")
	if err != nil {
		t.Skip("needs pgbouncer on PATH: apt-get install pgbouncer")
	}
	pooler := newServer(t, filepath.Dir(path))
	host, upstream, _ := net.SplitHostPort(s.address)
	_, port, _ := net.SplitHostPort(pooler.address)
	const settings = "[databases]\npostgres = host=%s port=%s user=sidestep password='%s'\n[pgbouncer]\nlisten_addr = %[1]s\nlisten_port = %[4]s\n" +
		"unix_socket_dir =\nauth_type = any\npool_mode = transaction\nserver_reset_query_always = 1\n"
	must(t, os.WriteFile(filepath.Join(pooler.dir, "ini"), fmt.Appendf(nil, settings, host, upstream, Password, port), 0o644))
	pooler.serve(t, pooler.command(t, "pgbouncer", "ini"))
	return pooler
}

func (s *Server) serve(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	log := new(testlog.Buffer)
	cmd.Stderr = log
	must(t, cmd.Start())
	s.process = cmd
	db := Open(s.url())
	defer db.Close()
	await.For(t, "PostgreSQL answers", func() error {
		if err := db.Ping(); err != nil {
			return fmt.Errorf("%w\n%s", err, log)
		}
		return nil
	})
}

// Stop disconnects all clients and stops the server.
func (s *Server) Stop() {
	if s.process != nil {
		_ = s.process.Process.Signal(os.Interrupt)
		_ = s.process.Wait()
		s.process = nil
	}
}

// URL returns the address of a new, empty schema.
func (s *Server) URL(t testing.TB) string {
	t.Helper()
	db := Open(s.url())
	defer db.Close()
	schema := fmt.Sprint("test", s.schemas.Add(1))
	_, err := db.Exec("CREATE SCHEMA " + schema)
	must(t, err)
	return s.url() + "&search_path=" + schema
}

func (s *Server) url() string {
	return "postgres://sidestep@" + s.address + "/postgres?sslmode=disable"
}

// Open connects to a URL returned by Server.URL.
func Open(url string) *sql.DB {
	return postgres.Open(func(context.Context) (string, string, error) { return url, Password, nil })
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
