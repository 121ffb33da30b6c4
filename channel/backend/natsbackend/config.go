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

// Config of a connection. URL or Server is required; for all else the zero
// value is a sound default.
type Config struct {
	// URL names the servers, separated by commas ("nats://a:4222,nats://b:4222").
	URL string
	// Server, if set, is an embedded server to use instead of URL.
	Server *Server

	// The credentials; set at most one kind. CredentialsFile is a file with a user's JWT and seed (as
	// nsc makes it), NKeyFile one with a seed alone, TokenFile one with a token. User goes with a
	// password, or with a file that holds it. White space around a file's content is ignored. Files
	// are read anew for each connection, so replacing their content is enough to rotate a secret.
	CredentialsFile              string
	NKeyFile                     string
	Token, TokenFile             string
	User, Password, PasswordFile string
	// CAFile holds the authorities that a server's certificate may come from;
	// without it they are the system's. CertFile and KeyFile are our own
	// certificate (PEM). Each of them has the connection encrypted, as does
	// "tls://" in a URL, or a server that wants it. Read anew as well.
	CAFile, CertFile, KeyFile string
	// TLSFirst is for servers that say nothing before the connection is encrypted
	// (handshake_first).
	TLSFirst bool
	// Plain, if set, reports whether a connection may fall back to plain text when TLS is configured
	// but cannot be had. It is for servers that do not offer TLS yet, whose identity is then
	// unverified. It is asked for each connection. nil: never.
	Plain func() bool
	// OnlyURL makes the client reconnect only to URL, and ignore the addresses that the servers advertise.
	// Use it when a name always resolves to the current servers while their addresses change.
	OnlyURL bool

	// Domain is the JetStream domain to use, if the servers that we connect to are leaf
	// nodes of it; APIPrefix is where its API is ("$JS.API" if ""), if another account
	// shares it with ours. One of them at most.
	Domain, APIPrefix string
	// InboxPrefix begins the subjects on which we get answers, for accounts whose users
	// may not listen to all of "_INBOX". "" means "_INBOX".
	InboxPrefix string

	// Persist has Connect try again while its context lasts, with backoff,
	// rather than fail when no server can be used at once.
	Persist bool

	// Prefix begins the name of every stream and subject: letters, digits,
	// '-' and '_'. "" means "sidestep".
	Prefix string
	// Replicas of every stream. 0 means 1.
	Replicas int
	// Streams is how many streams logs are spread over, 1 to 64, for accounts that may have few; the
	// catalog takes one more. The first start fixes the number, and later starts use the stored
	// value. 0 means 64.
	Streams int
	// MaxBytes is the most that all streams may keep together, for accounts that want one
	// (max_bytes_required). Each stream gets a fixed share. 0: no bound.
	MaxBytes int64
	// AccountLimits: the account says how much it may keep, and its user may ask for that
	// ($JS.API.INFO). Then no namespace may keep more than is free: see Backend.SetQuota. With
	// a Server it is so anyway.
	AccountLimits bool
	// OwnStore: the server is Sidestep's store. Room keeps a part of its AccountLimits for events under way.
	// New consumers are marked for its replicas, and streams keep the copies that it has added.
	OwnStore bool
	// Memory keeps new streams in memory: their records are lost when the server stops.
	Memory bool
	// MaxRecordsPerLog bounds the records that one log keeps. Beyond it Publish
	// says ErrFull. 0 or less: no bound but the broker's room.
	MaxRecordsPerLog int64
	// MaxBytesPerShard bounds the bytes that the logs of one shard (of 64)
	// keep together. Beyond it Publish says ErrFull. 0: no bound.
	MaxBytesPerShard int64
	// LateGroups makes an embedded Server create a log's subject and consumers with its first record.
	// Logs without records then cost next to nothing, but their groups are gone when the Server ends.
	// So the caller must make all groups again at each start, before anything is published. Ordered
	// logs and side logs are not affected.
	LateGroups bool
	// AckWait is how long the broker waits for a sign of life from the
	// holder of a record before it gives the record to another. 0 means
	// 10 s. It is fixed when a group is made.
	AckWait time.Duration
	// RequestTimeout bounds one exchange with the broker. 0 means 10 s.
	RequestTimeout time.Duration

	// Logger gets connection events. nil: nothing is logged.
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

// servers returns the URLs, one by one, each with a scheme.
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
