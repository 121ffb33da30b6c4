package natsbackend

import (
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Config configures a connection. Either URL or Server is required. All other fields have usable zero values.
type Config struct {
	// URL names the servers, separated by commas ("nats://a:4222,nats://b:4222").
	URL string
	// Server, if set, is an embedded server to use instead of URL.
	Server *Server

	// Set at most one kind of credentials. CredentialsFile contains a user's JWT and seed (as written by nsc), NKeyFile only a
	// seed, and TokenFile a token. User requires Password or PasswordFile. White space around a file's content is ignored. Files
	// are reread for each connection, so replacing their content rotates the secret.
	CredentialsFile              string
	NKeyFile                     string
	Token, TokenFile             string
	User, Password, PasswordFile string
	// CAFile contains the CAs that verify the server's certificate; the default is the system's. CertFile and KeyFile contain the
	// client certificate (PEM). The files are reread for each connection. TLS is used if any of them is set, if a URL starts with
	// "tls://", or if the server requires it.
	CAFile, CertFile, KeyFile string
	// TLSFirst does the TLS handshake before the server's greeting, for servers configured with handshake_first.
	TLSFirst bool
	// Plain is called whenever TLS fails, and may return true to connect without TLS. The server's identity is then unverified. It is
	// meant for servers that do not offer TLS yet. Nil means no fallback.
	Plain func() bool
	// OnlyURL makes the client always reconnect to URL, and ignore the addresses that the servers advertise. Use it when URL is stable and
	// those addresses are not, as with a Kubernetes Service in front of pods.
	OnlyURL bool

	// Domain is the JetStream domain to use when connecting through leaf nodes. APIPrefix is the subject prefix of a JetStream
	// API imported from another account; "" means "$JS.API". Set at most one of the two.
	Domain, APIPrefix string
	// InboxPrefix is the prefix of reply subjects, for users that may not subscribe to all of "_INBOX". "" means "_INBOX".
	InboxPrefix string

	// Persist makes Connect retry with backoff until its context is done, instead of failing on the first error.
	Persist bool

	// Prefix begins the name of every stream and subject: letters, digits,
	// '-' and '_'. "" means "sidestep".
	Prefix string
	// Replicas is the number of replicas of each stream. 0 means 1.
	Replicas int
	// Streams is the number of streams that logs are spread over, from 1 to 64. 0 means 64. Lower it for accounts with a stream
	// limit, and allow one more for the catalog. The first start stores the number, and later starts use the stored value.
	Streams int
	// MaxBytes limits the total size of all streams, for accounts that require a limit (max_bytes_required). Each stream gets a
	// fixed share. 0 means unlimited.
	MaxBytes int64
	// AccountLimits makes the backend ask NATS how much of the account's storage is free. The default quota of a namespace depends on that
	// number (see Backend.SetQuota). The account must have a storage limit, and allow $JS.API.INFO requests. An embedded Server does not
	// need this setting.
	AccountLimits bool
	// OwnStore means that Sidestep deployed the NATS server, rather than the user. The backend then keeps some storage free so that events
	// in flight can finish, and never lowers a stream's replica count. See ownstore.go for details.
	OwnStore bool
	// Memory keeps new streams in memory: their records are lost when the server stops.
	Memory bool
	// MaxRecordsPerLog limits the number of records in one log. Beyond it, Publish returns ErrFull. 0 or less means unlimited.
	MaxRecordsPerLog int64
	// MaxBytesPerShard limits the size of each of the up to 64 streams. Beyond it, Publish returns ErrFull. 0 means unlimited.
	MaxBytesPerShard int64
	// LateGroups makes an embedded Server create a log's subject and consumers only when the log gets its first record. Unused
	// logs then cost almost nothing, but their groups are lost when the Server stops. The caller must therefore recreate all
	// groups at each start, before publishing. Side logs are not affected.
	LateGroups bool
	// AckWait is how long the broker waits for an ack or a progress report before it redelivers a record. 0 means 10 s. A group
	// keeps the value that it was created with.
	AckWait time.Duration
	// RequestTimeout is the timeout of one request to the broker. 0 means 10 s.
	RequestTimeout time.Duration

	// Logger receives connection events. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// Validate checks the Config without connecting. Errors name the fields, and hold no secret.
func (c *Config) Validate() error {
	if (c.URL == "") == (c.Server == nil) {
		return errors.New("nats: exactly one of URL and Server is wanted")
	}
	if err := checkURLs(c.URL); err != nil {
		return err
	}
	if err := c.validateIdentity(); err != nil {
		return err
	}
	for _, r := range c.Prefix {
		if !strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_", r) {
			return fmt.Errorf("nats: prefix %q: %q is not allowed in it", c.Prefix, r)
		}
	}
	if c.Replicas < 0 || c.Replicas > 5 {
		return fmt.Errorf("nats: %d replicas: 1 to 5 are possible", c.Replicas)
	}
	if c.AckWait != 0 && c.AckWait < time.Second {
		return fmt.Errorf("nats: ack wait %v: at least 1s", c.AckWait)
	}
	if c.MaxBytesPerShard < 0 {
		return fmt.Errorf("nats: %d bytes per shard", c.MaxBytesPerShard)
	}
	if c.Streams < 0 || c.Streams > shardCount {
		return fmt.Errorf("nats: %d streams: 1 to %d are possible", c.Streams, shardCount)
	}
	if c.MaxBytes < 0 || c.MaxBytes > 0 && c.MaxBytesPerShard > 0 {
		return errors.New("nats: one of MaxBytes and MaxBytesPerShard at most, and not less than 0")
	}
	if c.LateGroups && c.Server == nil {
		return errors.New("nats: LateGroups are for an embedded Server alone")
	}
	return c.validateSubjects()
}

// validateSubjects checks Domain, APIPrefix and InboxPrefix.
func (c *Config) validateSubjects() error {
	if c.Domain != "" && c.APIPrefix != "" {
		return errors.New("nats: Domain and APIPrefix: one of them at most is possible")
	}
	if strings.Contains(c.Domain, ".") {
		return fmt.Errorf("nats: domain %q: a dot is not allowed in it", c.Domain)
	}
	for _, subject := range []string{c.Domain, c.APIPrefix, c.InboxPrefix} {
		if subject != "" && !plainSubject(subject) {
			return fmt.Errorf("nats: %q: want words with dots between them, without white space, * and >", subject)
		}
	}
	return nil
}

// plainSubject reports whether s is a valid subject prefix.
func plainSubject(s string) bool {
	if strings.ContainsAny(s, " \t\r\n*>|") {
		return false
	}
	return !slices.Contains(strings.Split(s, "."), "")
}

// api returns the subject prefix of JetStream's API.
func (c *Config) api() string {
	switch {
	case c.Domain != "":
		return "$JS." + c.Domain + ".API"
	case c.APIPrefix != "":
		return c.APIPrefix
	}
	return "$JS.API"
}

// servers splits a comma-separated list of URLs, and adds the default scheme where it is missing.
func servers(list string) []string {
	all := strings.Split(list, ",")
	for i, u := range all {
		if u = strings.TrimSpace(u); !strings.Contains(u, "://") {
			u = "nats://" + u
		}
		all[i] = u
	}
	return all
}

// checkURLs rejects bad URLs before the client library sees them. Parse errors quote the URL, which
// may hold a password, so no cause is given here.
func checkURLs(list string) error {
	if list == "" {
		return nil
	}
	for i, text := range servers(list) {
		u, err := url.Parse(text)
		if err != nil {
			return fmt.Errorf("nats: URL: server %d cannot be parsed; "+
				"special characters in a user or password must be escaped", i+1)
		}
		if u.Scheme != "nats" && u.Scheme != "tls" {
			return fmt.Errorf("nats: URL: server %d: scheme %q: want nats or tls", i+1, u.Scheme)
		}
		if u.Hostname() == "" {
			return fmt.Errorf("nats: URL: server %d has no host", i+1)
		}
	}
	return nil
}

func (c Config) withDefaults() Config {
	if c.Prefix == "" {
		c.Prefix = "sidestep"
	}
	if c.Replicas == 0 {
		c.Replicas = 1
	}
	if c.AckWait == 0 {
		c.AckWait = 10 * time.Second
	}
	if c.RequestTimeout == 0 {
		c.RequestTimeout = 10 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}
