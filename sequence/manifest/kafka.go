package manifest

import (
	"net"
	"regexp"
	"strings"
	"time"
)

// Kafka is the section kafka of config-sidestep: the brokers, the login, and the topic settings. Credential files are read again
// for each connection.
type Kafka struct {
	// Brokers lists the bootstrap brokers as host:port. It is required for BackendKafka.
	Brokers []string
	SASL    KafkaSASL
	// TLS encrypts the connections; the mechanism AWS_MSK_IAM implies it. Without Files.CAFile, the system's CAs are trusted. On
	// a cluster, TLSSecret names a Secret that holds the files as ca.crt, tls.crt and tls.key.
	TLS       bool
	Files     NATSTLS
	TLSSecret string
	// Partitions and ReplicationFactor apply to new topics. Zero means the backend's default for Partitions, and the Kafka
	// cluster's default for ReplicationFactor.
	Partitions, ReplicationFactor int
	// Retention is how long a record is kept, whether or not it was acked. Zero means forever.
	Retention time.Duration
	// Settled says whether to "remove" or "keep" records that all consumer groups have acked. If it is "", new topics remove them, and
	// existing topics are left as they are.
	Settled string
	// TopicTemplate is the template for topic names, or "" for the backend's default.
	TopicTemplate string
	// Compression is the codec for published records: gzip, snappy, lz4, zstd, or "" for none.
	Compression string
	// MaxRequestBytes is the largest request that the brokers accept. Zero means no limit.
	MaxRequestBytes int
}

// KafkaSASL configures SASL authentication, which is off if Mechanism is "". On a cluster, Secret names a Secret that replaces
// the files. Its keys are "user" and "password", or "token" (for TokenFile), or "credentials" (for CredentialsFile).
type KafkaSASL struct {
	Mechanism, UserFile, PasswordFile, Secret string
	// OAUTHBEARER uses either TokenFile, or TokenURL with a Scope. With TokenURL, UserFile and PasswordFile hold the OAuth client
	// ID and client secret.
	TokenFile, TokenURL, Scope string
	// Extensions holds the SASL extensions of OAUTHBEARER as "name=value", with spaces between them.
	Extensions string
	// Region and CredentialsFile are for AWS_MSK_IAM; both may be "".
	Region, CredentialsFile string
}

const minRetention = time.Minute

// replicas reads a replication factor, either from config-sidestep or from a channel's spec.
func replicas(v value) int { return int(v.integer(1, 100)) }

func retention(v value) time.Duration {
	if d, err := ParseDuration(v.node.Value); err == nil && d < minRetention {
		v.problem("want at least %v, got %s: events that are older are removed, also those that are yet to be delivered", minRetention, v.text())
		return minRetention
	}
	return goDuration(v, minRetention)
}

func kafka(v value) Kafka {
	var k Kafka
	v.object(fields{
		"brokers": func(v value) {
			v.list(func(item value) {
				b := item.str()
				if host, port, err := net.SplitHostPort(b); isString(item.node) && (err != nil || host == "" || port == "") {
					item.problem("want HOST:PORT, got %q", b)
				}
				k.Brokers = append(k.Brokers, b)
			})
		},
		"sasl": func(v value) {
			s := &k.SASL
			v.object(fields{
				"mechanism": func(v value) {
					s.Mechanism = v.oneOf("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", saslBearer, saslMSK)
				},
				"userFile":        path(&s.UserFile),
				"passwordFile":    path(&s.PasswordFile),
				"secret":          secret(&s.Secret, "userFile and passwordFile"),
				"tokenFile":       path(&s.TokenFile),
				"tokenURL":        path(&s.TokenURL),
				"scope":           path(&s.Scope),
				"extensions":      func(v value) { s.Extensions = saslExtensions(v) },
				"region":          path(&s.Region),
				"credentialsFile": path(&s.CredentialsFile),
			})
			if problem := s.problem(); problem != "" {
				v.problem("%s", problem)
			}
		},
		"tls": func(v value) {
			k.TLS = true
			v.object(fields{
				"ca": path(&k.Files.CAFile), "cert": path(&k.Files.CertFile), "key": path(&k.Files.KeyFile),
				"secret": secret(&k.TLSSecret, "ca, cert and key"),
			})
			if k.TLSSecret != "" && k.Files != (NATSTLS{}) {
				v.problem("secret stands for ca, cert and key: name either it or them")
			}
			if (k.Files.CertFile == "") != (k.Files.KeyFile == "") {
				v.problem("cert and key go together")
			}
		},
		"partitions":        func(v value) { k.Partitions = int(v.integer(1, 10_000)) },
		"replicationFactor": func(v value) { k.ReplicationFactor = replicas(v) },
		"retention":         func(v value) { k.Retention = retention(v) },
		"settled":           func(v value) { k.Settled = v.oneOf("remove", "keep") },
		"topicTemplate":     path(&k.TopicTemplate),
		"compression":       func(v value) { k.Compression = v.oneOf("gzip", "snappy", "lz4", "zstd") },
		"maxRequestBytes":   func(v value) { k.MaxRequestBytes = int(v.integer(minRequestBytes, 1<<30)) },
	})
	k.TLS = k.TLS || k.SASL.Mechanism == saslMSK // Amazon MSK supports IAM only over TLS
	return k
}

const (
	saslBearer, saslMSK = "OAUTHBEARER", "AWS_MSK_IAM"
	// minRequestBytes is the minimum for the maxRequestBytes setting. The backend needs requests this large for its internal topics.
	minRequestBytes = 600_000
)

var extensionName, extensionValue = regexp.MustCompile(`^[A-Za-z]+$`), regexp.MustCompile(`^[!-~]+$`)

func saslExtensions(v value) string {
	var pairs []string
	v.eachField(func(name string, field value) {
		text := field.str()
		if !extensionName.MatchString(name) || name == "auth" || isString(field.node) && !extensionValue.MatchString(text) {
			field.problem("want a name of letters other than auth, and an ASCII value without spaces, such as logicalCluster: lkc-123")
		}
		pairs = append(pairs, name+"="+text)
	})
	return strings.Join(pairs, " ")
}

// problem describes a conflict between the fields of a login, or returns "".
func (s *KafkaSASL) problem() string {
	user := s.UserFile != "" && s.PasswordFile != ""
	switch {
	case s.Secret != "" && s.UserFile+s.PasswordFile+s.TokenFile+s.CredentialsFile != "":
		return "secret stands for userFile and passwordFile, tokenFile, or credentialsFile: name either it or them"
	case s.Secret != "" && s.Mechanism == "":
		return "secret goes with a mechanism"
	case s.Mechanism != saslBearer && s.TokenFile+s.TokenURL+s.Scope != "":
		return "tokenFile, tokenURL and scope go with the mechanism OAUTHBEARER"
	case s.Mechanism != saslBearer && s.Extensions != "":
		return "extensions go with the mechanism OAUTHBEARER"
	case s.Mechanism != saslMSK && s.Region+s.CredentialsFile != "":
		return "region and credentialsFile go with the mechanism AWS_MSK_IAM"
	case s.Mechanism == saslMSK:
		return ""
	case s.Mechanism == saslBearer && s.TokenFile != "" && s.TokenURL != "":
		return "name either tokenFile or tokenURL"
	case s.Secret != "" || (s.Mechanism == saslBearer && s.TokenFile != ""):
		return ""
	case s.Mechanism == saslBearer && s.TokenURL == "":
		return "OAUTHBEARER needs a tokenFile, or a tokenURL"
	case s.Mechanism == saslBearer && !user:
		return "tokenURL needs the client's id and secret, in userFile and passwordFile"
	case s.Mechanism == "" || !user:
		return "mechanism, userFile and passwordFile go together"
	}
	return ""
}

// backends checks that each chosen backend has an address.
func (c *Config) backends(chosen map[string]value) {
	for name, at := range chosen {
		switch {
		case name == BackendNATS && c.NATS.URL == "":
			at.problem("nats needs the url of a server, in the key nats")
		case name == BackendKafka && len(c.Kafka.Brokers) == 0:
			at.problem("kafka needs brokers, in the key kafka")
		}
	}
}
