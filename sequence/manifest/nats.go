package manifest

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// NATS is the data key nats: the server, the login, and the storage settings. Storage and Sync are
// for the embedded server, too. Files are read anew for each connection.
type NATS struct {
	// URL has the URLs of one or more servers (nats:// or tls://), separated by commas. Required for
	// BackendNATS.
	URL string
	// CredentialsFile is the path of a .creds file, NKeyFile the path of a user's seed, TokenFile the
	// path of a token; User comes with PasswordFile. One of these at most; "": none.
	CredentialsFile, NKeyFile, TokenFile, User, PasswordFile string
	// Secret stands for the files, on a cluster: its keys are creds, nkey, token or
	// password (the User's), and ca.crt, tls.crt and tls.key.
	Secret string
	// TLS has the connection encrypted; TLSFirst: before the server says anything.
	TLS      NATSTLS
	TLSFirst bool
	// Domain is the JetStream domain to use, APIPrefix where its API is if another
	// account shares it; one of them at most. "": the server's own.
	Domain, APIPrefix string
	// InboxPrefix begins the subjects of answers; "": _INBOX.
	InboxPrefix string
	// Replicas of each stream, 1 to 5; 0: the backend's default.
	Replicas int
	// Streams is how many streams logs are spread over, 1 to 64; 0: the backend's default.
	Streams int
	// MaxBytes is the most that all streams keep together; 0: no bound.
	MaxBytes int64
	// Memory: streams are kept in memory and not in files.
	Memory bool
	// SyncAlways: every write reaches the disk before it is confirmed.
	SyncAlways bool
	// SyncInterval is how often writes reach the disk; 0: the server's
	// default of 2 minutes.
	SyncInterval time.Duration
}

// NATSTLS are files in PEM: the authorities that a server's certificate may come
// from ("": the system's), and a certificate and key of our own ("": none).
type NATSTLS struct{ CAFile, CertFile, KeyFile string }

// leastNATSBytes is less than any server can do with.
const leastNATSBytes = 1 << 20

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
		"maxBytes":    func(v value) { n.MaxBytes = byteCount(v, leastNATSBytes) },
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

// checkServers looks at each URL of a list with commas.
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
