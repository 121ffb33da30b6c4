package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Config configures a Backend. Only Brokers is required; all other fields have sensible defaults.
type Config struct {
	// Brokers lists the bootstrap brokers as "host:port". The rest of the cluster is discovered.
	Brokers []string

	// TLS encrypts the connections. CAFile replaces the system's trusted CAs. CertFile and KeyFile hold a client certificate
	// (PEM). The files are reread for each connection, so they can be rotated.
	TLS                       bool
	CAFile, CertFile, KeyFile string
	// Mechanism is the SASL mechanism, one of Mechanisms, or "" for none. The credential files below are reread for each
	// connection, so they can be rotated. White space around their content is ignored.
	Mechanism string
	// UserFile and PasswordFile hold the user name and password or, with TokenURL, the OAuth client ID and secret.
	UserFile, PasswordFile string
	// OAUTHBEARER needs either TokenFile or TokenURL. TokenFile holds a token that another program refreshes. TokenURL is an
	// OAuth 2.0 client credentials endpoint, from which a token for Scopes is requested.
	TokenFile, TokenURL string
	Scopes              []string
	// Extensions are sent with an OAUTHBEARER token (KIP-342), each as "name=value".
	Extensions []string
	// Region and CredentialsFile (an AWS shared credentials file) are optional settings for AWS_MSK_IAM. By default, the region
	// is taken from the broker's host name, and credentials are looked up as the AWS tools do.
	Region, CredentialsFile string

	// Prefix starts the names of Sidestep's own topics and consumer groups. It consists of letters, digits and '-'. Processes
	// with the same prefix share their logs. "" means "sidestep".
	Prefix string
	// TopicTemplate is the pattern for topic names. {namespace} and {name} are the parts of the log's name, shortened and
	// sanitized as needed. {id} is the log's random ID; it is required, because it makes the name unique. "" means
	// "{prefix}.{namespace}.{name}.{id}".
	TopicTemplate string
	// Partitions is the number of Kafka partitions of a new log. 0 means 1. An Ordered log never publishes to partitions that are
	// added to its topic later.
	Partitions int
	// Replicas is the replication factor of every topic. 0 means the cluster's default.replication.factor. With 3 or more,
	// min.insync.replicas is set to one less.
	Replicas int
	// Retention is how long a record is kept, acked or not. 0 means forever. Backend.Expired counts records that expire unacked.
	Retention time.Duration
	// Settled says what happens to a record once all consumer groups have acked it, including the groups of other programs. SettledRemove
	// deletes the record, and SettledKeep keeps it. "" means SettledRemove for new logs, and leaves each existing log with the setting that
	// it was created with.
	Settled string
	// MaxRecordBytes is the maximum size of a record (see backend.Limits). 0 means 1 MiB.
	MaxRecordBytes int
	// MaxRequestBytes is the largest request that the brokers accept. MaxRecordBytes is lowered to fit. 0 means no limit.
	MaxRequestBytes int
	// Compression is the codec for published records: gzip, snappy, lz4, zstd, or "" for none. It does not affect reading.
	Compression string

	// AckWait is how long the other processes wait for a heartbeat before they take over this process's records. 0 means 6 s. It
	// must be the same in all processes.
	AckWait time.Duration
	// Instance identifies this process among the processes with the same Prefix. It stays the same across restarts, so that a new
	// process takes over from its dead predecessor at once. If it is empty, the takeover waits for AckWait.
	Instance string
	// RequestTimeout bounds one exchange with a broker. 0 means 10 s.
	RequestTimeout time.Duration
	// Refresh is the interval between checks for new partitions. 0 means 30 s.
	Refresh time.Duration

	// Dial opens connections. If it is nil, a net.Dialer is used.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Logger logs connection events. If it is nil, nothing is logged.
	Logger *slog.Logger
}

const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-"

// Validate checks the Config without connecting.
func (c *Config) Validate() error {
	if len(c.Brokers) == 0 {
		return errors.New("kafka: brokers: at least one host:port is wanted")
	}
	for _, b := range c.Brokers {
		if host, port, err := net.SplitHostPort(b); err != nil || host == "" || port == "" {
			return fmt.Errorf("kafka: broker %q: host:port is wanted", b)
		}
	}
	if strings.Trim(c.Prefix, letters) != "" || len(c.Prefix) > 60 {
		return fmt.Errorf("kafka: prefix %q: up to 60 letters, digits and '-' are possible", c.Prefix)
	}
	if err := checkTemplate(c.TopicTemplate); err != nil {
		return err
	}
	for what, n := range map[string]int{"partitions": c.Partitions, "replicas": c.Replicas, "bytes in a record": c.MaxRecordBytes} {
		if n < 0 {
			return fmt.Errorf("kafka: %d %s: more than 0 are wanted", n, what)
		}
	}
	if c.Replicas > 100 || c.Partitions > 10_000 || c.MaxRecordBytes > 64<<20 {
		return fmt.Errorf("kafka: %d partitions, %d replicas, %d bytes in a record: at most 10000, 100 and 64 MiB are possible",
			c.Partitions, c.Replicas, c.MaxRecordBytes)
	}
	if c.Retention < 0 || (c.Retention > 0 && c.Retention < time.Minute) {
		return fmt.Errorf("kafka: retention %v: at least 1m", c.Retention)
	}
	if c.Settled != "" && c.Settled != SettledRemove && c.Settled != SettledKeep {
		return fmt.Errorf("kafka: settled records %q: %s or %s", c.Settled, SettledRemove, SettledKeep)
	}
	if c.AckWait != 0 && (c.AckWait < time.Second || c.AckWait > 10*time.Minute) {
		return fmt.Errorf("kafka: ack wait %v: 1s to 10m", c.AckWait)
	}
	if c.MaxRequestBytes != 0 && c.MaxRequestBytes < minRequestBytes {
		return fmt.Errorf("kafka: requests of %d bytes: at least %d are needed", c.MaxRequestBytes, minRequestBytes)
	}
	if _, err := transport.CodecOf(c.Compression); err != nil {
		return err
	}
	return c.validateSecurity()
}

// minRequestBytes is the smallest MaxRequestBytes that still fits a batch of catalog changes.
const minRequestBytes = 600_000

func (c *Config) validateSecurity() error {
	if (c.CertFile == "") != (c.KeyFile == "") {
		return errors.New("kafka: a certificate needs its key, and a key its certificate")
	}
	if !c.TLS && (c.CAFile != "" || c.CertFile != "") {
		return errors.New("kafka: certificates are given, but TLS is off")
	}
	l := c.login()
	return l.Validate()
}

func (c Config) withDefaults() Config {
	if c.Prefix == "" {
		c.Prefix = "sidestep"
	}
	if c.TopicTemplate == "" {
		c.TopicTemplate = c.Prefix + ".{namespace}.{name}.{id}"
	}
	c.Partitions = max(c.Partitions, 1)
	if c.MaxRecordBytes == 0 {
		c.MaxRecordBytes = 1 << 20
	}
	if c.MaxRequestBytes > 0 {
		c.MaxRecordBytes = min(c.MaxRecordBytes, c.MaxRequestBytes-batchSlack)
	}
	if c.AckWait == 0 {
		c.AckWait = 6 * time.Second
	}
	if c.RequestTimeout == 0 {
		c.RequestTimeout = 10 * time.Second
	}
	if c.Refresh == 0 {
		c.Refresh = 30 * time.Second
	}
	if c.Dial == nil {
		c.Dial = (&net.Dialer{KeepAlive: 30 * time.Second}).DialContext
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// options returns the part of the configuration that says how to reach the brokers.
func (c *Config) options() *transport.Options {
	o := &transport.Options{
		Brokers: c.Brokers, Dial: c.Dial, Timeout: c.RequestTimeout, Compression: c.Compression, Login: c.login(),
	}
	if c.TLS {
		o.TLS = &transport.TLSFiles{CA: c.CAFile, Cert: c.CertFile, Key: c.KeyFile}
	}
	return o
}

func (c *Config) login() transport.Login {
	return transport.Login{
		Mechanism: c.Mechanism, UserFile: c.UserFile, PasswordFile: c.PasswordFile, TokenFile: c.TokenFile, TokenURL: c.TokenURL,
		Scopes: c.Scopes, Extensions: c.Extensions, Region: c.Region, CredentialsFile: c.CredentialsFile,
	}
}

// Mechanisms returns the SASL mechanisms that Config.Mechanism can name.
func Mechanisms() []string { return transport.Mechanisms() }
