package manifest

import (
	"net/url"
	"slices"
)

// RunHistory is the data key run-history: the database of runs.
type RunHistory struct {
	// MaxBytes caps its size. 0: the default; negative (0 in the file): history is off.
	MaxBytes int64
	// Postgres takes the place of SQLite, if it has a URL.
	Postgres Postgres
	// Namespaces have a backend of their own, and want their runs in this database all the same.
	Namespaces []string
}

// Postgres says how a PostgreSQL is reached.
type Postgres struct {
	// URL has no password: that is in PasswordFile, or on a cluster in Secret.
	URL, PasswordFile, Secret string
}

// KeepsHistoryOf reports whether a namespace's runs may be in the database. A backend of its own often means that its
// data is to stay there.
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

// postgresURL never quotes the URL, which may have a password.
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

// leastHistoryBytes has room for some thousand hops, or some hundred runs.
const leastHistoryBytes = 1 << 20

// historyBytes reads the cap of history or run-history: negative for 0, which turns it off.
func historyBytes(v value) int64 {
	n := byteCount(v, 0)
	if n == 0 {
		return -1
	}
	if n < leastHistoryBytes {
		v.problem("want 0 for no history, or at least 1Mi, got %q", v.text())
	}
	return n
}
