package manifest

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// NATS is the section nats of config-sidestep: the server, the login, and the storage settings. The keys storage and sync also
// apply to the embedded server. Credential files are read again for each connection.
type NATS struct {
	// URL has the URLs of one or more servers (nats:// or tls://), separated by commas. Required for
	// BackendNATS.
	URL string
	// At most one login may be set: CredentialsFile (a .creds file), NKeyFile (a user's seed), TokenFile, or User together with
	// PasswordFile.
	CredentialsFile, NKeyFile, TokenFile, User, PasswordFile string
	// Secret names a Secret that replaces the files on a cluster. Its keys are creds, nkey, token or password (for User), and
	// ca.crt, tls.crt and tls.key.
	Secret string
	// TLS has the files for an encrypted connection. TLSFirst starts the handshake before the server's greeting.
	TLS      NATSTLS
	TLSFirst bool
	// Domain is the JetStream domain. APIPrefix is the prefix of a JetStream API that another account shares. At most one may be
	// set; by default the server's own JetStream is used.
	Domain, APIPrefix string
	// InboxPrefix is the prefix of reply subjects. "" means _INBOX.
	InboxPrefix string
	// Replicas is the number of replicas of each stream, from 1 to 5. Zero means the backend's default.
	Replicas int
	// Streams is the number of JetStream streams that the logs are spread over, from 1 to 64. Zero means the backend's default.
	Streams int
	// MaxBytes limits the total size of all streams. Zero means no limit.
	MaxBytes int64
	// Memory stores streams in memory instead of files.
	Memory bool
	// SyncAlways syncs every write to disk before it is acknowledged.
	SyncAlways bool
	// SyncInterval is how often writes are synced to disk. Zero means the server's default of 2 minutes.
	SyncInterval time.Duration
}

// NATSTLS names PEM files. CAFile has the CAs that verify the server, and defaults to the system's. CertFile and KeyFile are an
// optional client certificate and its key.
type NATSTLS struct{ CAFile, CertFile, KeyFile string }

// minNATSBytes is the minimum for nats.maxBytes. It is far below any realistic setting.
const minNATSBytes = 1 << 20

func nats(v value) NATS {
	var n NATS
	v.object(fields{
		"url": func(v value) {
			n.URL = v.str()
			checkServers(v, n.URL)
		},
		"credentialsFile": path(&n.CredentialsFile),
		"nkeyFile":        path(&n.NKeyFile),
		"tokenFile":       path(&n.TokenFile),
		"user":            path(&n.User),
		"passwordFile":    path(&n.PasswordFile),
		"secret":          secret(&n.Secret, "credentialsFile, nkeyFile, tokenFile, or user and passwordFile"),
		"password":        unavailable("a ConfigMap is no place for secrets; use passwordFile"),
		"token":           unavailable("a ConfigMap is no place for secrets; use tokenFile"),
		"tls": func(v value) {
			v.object(fields{
				"ca": path(&n.TLS.CAFile), "cert": path(&n.TLS.CertFile), "key": path(&n.TLS.KeyFile),
				"first": func(v value) { n.TLSFirst = boolean(v) },
			})
			if (n.TLS.CertFile == "") != (n.TLS.KeyFile == "") {
				v.problem("cert and key go together")
			}
		},
		"domain": func(v value) {
			subject(&n.Domain)(v)
			if strings.Contains(n.Domain, ".") {
				v.problem("want one word, without dots, got %q", n.Domain)
			}
		},
		"apiPrefix":   subject(&n.APIPrefix),
		"inboxPrefix": subject(&n.InboxPrefix),
		"replicas":    func(v value) { n.Replicas = int(v.integer(1, 5)) },
		"streams":     func(v value) { n.Streams = int(v.integer(1, 64)) },
		"maxBytes":    func(v value) { n.MaxBytes = byteCount(v, minNATSBytes) },
		"storage":     func(v value) { n.Memory = v.oneOf("file", "memory") == "memory" },
		"sync": func(v value) {
			switch s := v.node.Value; {
			case s == "always":
				n.SyncAlways = true
			case strings.ContainsAny(s, "0123456789"):
				n.SyncInterval = goDuration(v, time.Second)
			default:
				v.problem("want always, or a duration such as 30s or 2m, got %s", v.kind())
			}
		},
	})
	n.checkIdentity(v)
	if n.Domain != "" && n.APIPrefix != "" {
		v.problem("domain and apiPrefix: one of them at most is possible")
	}
	return n
}

// subject reads a NATS subject prefix: words with dots between them.
func subject(to *string) func(value) {
	return func(v value) {
		path(to)(v)
		if *to != "" && (strings.ContainsAny(*to, " \t\r\n*>|") || slices.Contains(strings.Split(*to, "."), "")) {
			v.problem("want words with dots between them, without white space, * and >, got %q", v.text())
		}
	}
}

// boolean returns the boolean v, or false after reporting a problem.
func boolean(v value) bool {
	if v.node.Kind != yaml.ScalarNode || v.node.ShortTag() != "!!bool" {
		v.problem("want true or false, got %s", v.kind())
		return false
	}
	return strings.EqualFold(v.node.Value, "true")
}

// path reads a string that must not be empty if it is given.
func path(to *string) func(value) {
	return func(v value) {
		if *to = v.str(); *to == "" && isString(v.node) {
			v.problem("it is empty")
		}
	}
}

func (n *NATS) checkIdentity(v value) {
	var given []string
	for _, way := range []struct{ key, value string }{
		{"credentialsFile", n.CredentialsFile},
		{"nkeyFile", n.NKeyFile},
		{"tokenFile", n.TokenFile},
		{"user", n.User},
	} {
		if way.value != "" {
			given = append(given, way.key)
		}
	}
	if len(given) > 1 {
		v.problem("%s: one of them at most is possible", strings.Join(given, " and "))
	}
	if n.Secret != "" {
		if n.CredentialsFile != "" || n.NKeyFile != "" || n.TokenFile != "" || n.PasswordFile != "" || n.TLS != (NATSTLS{}) {
			v.problem("secret stands for all files: name either it or them")
		}
		return
	}
	if (n.User == "") != (n.PasswordFile == "") {
		v.problem("user and passwordFile go together")
	}
}

// checkServers validates each URL in a comma-separated list.
func checkServers(v value, list string) {
	if !isString(v.node) {
		return
	}
	for s := range strings.SplitSeq(list, ",") {
		u, err := url.Parse(strings.TrimSpace(s))
		switch {
		case err != nil:
			v.problem("bad URL: %s", withoutURL(err))
		case u.Scheme != "nats" && u.Scheme != "tls" || u.Hostname() == "":
			v.problem("want nats://HOST:PORT or tls://HOST:PORT, got %q", u.Redacted())
		case u.User != nil:
			v.problem("a URL must not hold credentials; use credentialsFile, nkeyFile, tokenFile, or user and passwordFile")
		}
	}
}
