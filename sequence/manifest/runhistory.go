package manifest

import (
	"net/url"
	"slices"
)

// RunHistory is the section run-history of config-sidestep, which configures the database of runs.
type RunHistory struct {
	// MaxBytes caps the database's size. Zero means unset, so the default applies. An explicit 0 in the file is stored as a negative
	// value, and turns history off.
	MaxBytes int64
	// Postgres takes the place of SQLite, if it has a URL.
	Postgres Postgres
	// Namespaces lists the namespaces whose runs are recorded even though they have their own backend; see Config.KeepsHistoryOf.
	Namespaces []string
}

// Postgres holds the settings for connecting to PostgreSQL.
type Postgres struct {
	// URL must not contain the password. That comes from PasswordFile or, on a cluster, from the Kubernetes Secret named in Secret.
	URL, PasswordFile, Secret string
}

// KeepsHistoryOf reports whether a namespace's runs may be recorded in the database. A namespace with its own backend must opt
// in, because its data is often meant to stay on that backend.
func (c *Config) KeepsHistoryOf(namespace string) bool {
	return c.BackendOf(namespace) == c.Backend || slices.Contains(c.RunHistory.Namespaces, namespace)
}

func runHistory(v value, h *RunHistory) {
	v.object(fields{
		"maxBytes": func(v value) { h.MaxBytes = historyBytes(v) },
		"postgres": func(v value) { postgres(v, &h.Postgres) },
		"namespaces": func(v value) {
			v.list(func(v value) {
				name := v.str()
				labelName().check(v, name)
				h.Namespaces = append(h.Namespaces, name)
			})
		},
	})
}

func postgres(v value, p *Postgres) {
	v.object(fields{
		"url":          func(v value) { p.URL = postgresURL(v) },
		"passwordFile": path(&p.PasswordFile),
		"secret":       secret(&p.Secret, "passwordFile"),
		"password":     unavailable("a ConfigMap is no place for secrets; use passwordFile, or on a cluster secret"),
	})
	v.require("url")
	if p.PasswordFile != "" && p.Secret != "" {
		v.problem("give either passwordFile or secret")
	}
}

// postgresURL reads a PostgreSQL URL. Its messages never quote the URL, which may contain a password.
func postgresURL(v value) string {
	text := v.word("a URL")
	if !isString(v.node) {
		return ""
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "postgres" && u.Scheme != "postgresql" || u.Opaque != "" {
		v.problem("want postgres://USER@HOST:5432/DATABASE")
		return ""
	}
	if _, has := u.User.Password(); has || u.Query().Has("password") || u.Query().Has("sslpassword") {
		v.problem("a URL must not hold a password; use passwordFile, or on a cluster secret")
		return ""
	}
	return text
}

// minHistoryBytes is the smallest allowed size of a history. It holds a few thousand step calls, or a few hundred runs.
const minHistoryBytes = 1 << 20

// historyBytes reads maxBytes in the "history" or "run-history" section. A value of 0 turns that history off, and is returned as -1.
func historyBytes(v value) int64 {
	n := byteCount(v, 0)
	if n == 0 {
		return -1
	}
	if n < minHistoryBytes {
		v.problem("want 0 for no history, or at least 1Mi, got %q", v.text())
	}
	return n
}
