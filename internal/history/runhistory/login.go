package runhistory

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/history/historydb"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// tlsParameters maps the keys of a Secret to the PostgreSQL URL parameters that take those files.
var tlsParameters = map[string]string{"ca.crt": "sslrootcert", "tls.crt": "sslcert", "tls.key": "sslkey"}

// openPostgres removes search_path from the URL and sets it in each transaction, because poolers reject it as a connection parameter.
func (k *Keeper) openPostgres(p manifest.Postgres) *historydb.DB {
	address, query, _ := strings.Cut(p.URL, "?")
	parameters, searchPath := strings.Split(query, "&"), ""
	if i := slices.IndexFunc(parameters, func(s string) bool { return strings.HasPrefix(s, "search_path=") }); i >= 0 {
		if path, err := url.PathUnescape(strings.TrimPrefix(parameters[i], "search_path=")); err == nil { // an invalid value stays in the URL, so that the driver reports it
			searchPath, p.URL = path, strings.TrimSuffix(address+"?"+strings.Join(slices.Delete(parameters, i, i+1), "&"), "?")
		}
	}
	return historydb.PostgreSQL(func() (*sql.DB, error) { return k.Postgres(k.login(p)), nil }, searchPath, k.Logger)
}

// login returns a function that reads the present credentials.
func (k *Keeper) login(settings manifest.Postgres) func(context.Context) (url, password string, err error) {
	return func(ctx context.Context) (string, string, error) {
		p, err := k.withSecret(ctx, settings)
		if err != nil || p.PasswordFile == "" {
			return p.URL, "", err
		}
		password, err := os.ReadFile(p.PasswordFile)
		if err != nil {
			return "", "", fmt.Errorf("run-history.postgres: %w", err)
		}
		return p.URL, notation.Secret(string(password)), nil
	}
}

// withSecret points p's password file and TLS parameters at the files of the Kubernetes Secret that p names, if any.
func (k *Keeper) withSecret(ctx context.Context, p manifest.Postgres) (manifest.Postgres, error) {
	if p.Secret == "" {
		return p, nil
	}
	files, err := k.Secrets(ctx, "run-history", p.Secret)
	if err != nil {
		return p, err
	}
	if p.PasswordFile = files["password"]; p.PasswordFile == "" && files["tls.key"] == "" {
		return p, fmt.Errorf("the Secret %s: want the key password, or tls.crt with tls.key", p.Secret)
	}
	u, err := url.Parse(p.URL)
	if err != nil {
		return p, err
	}
	query := u.Query()
	for key, parameter := range tlsParameters {
		if files[key] != "" {
			query.Set(parameter, files[key])
		}
	}
	if files["ca.crt"] != "" && !query.Has("sslmode") { // PostgreSQL's default mode would not verify the certificate
		query.Set("sslmode", "verify-full")
	}
	u.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20") // PostgreSQL does not decode + as a space
	p.URL = u.String()
	return p, nil
}
