package runhistory

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/historytest"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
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

func TestACertificateAuthorityInTheSecretIsChecked(t *testing.T) {
	k := &Keeper{Secrets: func(context.Context, string, string) (map[string]string, error) {
		return map[string]string{"password": "p", "ca.crt": "ca"}, nil
	}}
	p, err := k.withSecret(t.Context(), manifest.Postgres{URL: "postgres://db/d", Secret: "login"})
	if want := "postgres://db/d?sslmode=verify-full&sslrootcert=ca"; p.URL != want {
		t.Errorf("got %s, %v; want %s", p.URL, err, want)
	}
}
