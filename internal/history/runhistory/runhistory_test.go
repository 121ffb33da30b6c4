package runhistory

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/historytest"
	"github.com/sidestep-dev/sidestep/internal/testing/postgrestest"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
	"github.com/sidestep-dev/sidestep/with/postgres"
)

func parse(runHistory string) (*manifest.Set, error) {
	return manifest.ParseOnCluster("settings.yaml", []byte(`{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {
  nats: 'url: nats://127.0.0.1:1', namespaces: '{bank: {backend: nats}, shop: {backend: embedded}}', run-history: '`+runHistory+`'}}`))
}

func use(t *testing.T, k *Keeper, runHistory string) {
	t.Helper()
	set, err := parse(runHistory)
	if err != nil {
		t.Fatal(err)
	}
	k.Use(&set.Config, "")
}

func keeper(t *testing.T) *Keeper {
	k := &Keeper{Default: historytest.New(t), Logger: slog.New(slog.DiscardHandler)}
	t.Cleanup(func() { k.Close() })
	return k
}

func TestWrongSettingsAreRefusedWithoutQuotingAPassword(t *testing.T) {
	for settings, want := range map[string]string{
		`maxBytes: 5`:           "at least 1Mi",
		`postgres: {secret: a}`: "url",

		`postgres: {url: "postgres://u:hush@db/d"}`:                      "must not hold a password",
		`postgres: {url: "postgres://db/d?password=hush"}`:               "must not hold a password",
		`postgres: {url: "host=db password=hush"}`:                       "want postgres://",
		`postgres: {url: "postgres://db/d", password: hush}`:             "no place for secrets",
		`postgres: {url: "postgres://db/d", secret: a, passwordFile: b}`: "either",
	} {
		if _, err := parse(settings); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: got %v, want %q", settings, err, want)
		}
	}
}

func TestHistorySaysWhyItIsOff(t *testing.T) {
	k := keeper(t)
	for _, c := range []struct{ settings, namespace, off string }{
		{"{}", "shop", ""},
		{"{}", "bank", "run-history.namespaces"},
		{"maxBytes: 0", "shop", "maxBytes is 0"},
		{"namespaces: [bank]", "bank", ""},
		{`postgres: {url: "postgres://db/d"}`, "", "built without PostgreSQL"},
	} {
		use(t, k, c.settings)
		db, err := k.Source(c.namespace)
		if c.off == "" && db != k.Default || c.off != "" && (!errors.Is(err, history.ErrOff) || !strings.Contains(err.Error(), c.off)) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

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

func TestACertificateAuthorityInTheSecretIsChecked(t *testing.T) {
	k := &Keeper{Secrets: func(context.Context, string, string) (map[string]string, error) {
		return map[string]string{"password": "p", "ca.crt": "ca"}, nil
	}}
	p, err := k.withSecret(t.Context(), manifest.Postgres{URL: "postgres://db/d", Secret: "login"})
	if want := "postgres://db/d?sslmode=verify-full&sslrootcert=ca"; p.URL != want {
		t.Errorf("got %s, %v; want %s", p.URL, err, want)
	}
}
