package runhistory

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// tlsParameters maps the keys of a Secret to the PostgreSQL URL parameters that take those files.
var tlsParameters = map[string]string{"ca.crt": "sslrootcert", "tls.crt": "sslcert", "tls.key": "sslkey"}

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
		return p.URL, strings.TrimRight(string(password), "\r\n"), nil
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
