package clusterbackends

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/claimcheck/stores"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/kube/secrets"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
	"github.com/sidestep-dev/sidestep/with/kafka"
)

// Store describes how to connect to Sidestep's built-in store.
type Store struct {
	// URL is the address of the store's Service.
	URL string
	// PasswordFile holds the clients' password. The same directory holds the trusted certificates (store.TrustFile) and the
	// store's current TLS mode (store.ModeFile).
	PasswordFile string
	// Replicas is the number of copies that the store keeps of each record.
	Replicas int
}

// User is the user name of the store's clients.
const User = "sidestep"

// claimBucket is the default bucket for payloads. It is in the built-in store, even if the logs are on another backend.
const claimBucket = "sidestep-claims"

// Servers opens the backends and payload stores that config-sidestep names, from within a cluster.
type Servers struct {
	Store   Store
	Secrets *secrets.Mirror
	// Pod is the name of this process's pod, which stays the same across container restarts. It may be empty.
	Pod    string
	Logger *slog.Logger
}

// Open implements backends.Open. The error wraps backend.ErrUnavailable if a retry may succeed.
func (s *Servers) Open(ctx context.Context, spec backends.Spec, logger *slog.Logger) (backend.Backend, error) {
	var err error
	switch spec.Kind {
	case manifest.BackendNATS:
		spec.NATS, err = s.nats(ctx, spec.ID(), spec.NATS)
	case manifest.BackendKafka:
		spec.Kafka, err = s.kafka(ctx, spec.ID(), spec.Kafka)
	}
	if err != nil {
		return nil, err
	}
	return backends.Connect(s.openStore, kafka.Connect, func(string) string { return s.Pod })(ctx, spec, logger)
}

// openStore connects to the built-in store. Each connection rereads the password, which may have been rotated.
func (s *Servers) openStore(ctx context.Context, spec backends.Spec, logger *slog.Logger) (backend.Backend, error) {
	c, err := s.storeConfig(logger)
	if err != nil {
		return nil, err
	}
	c.Memory = spec.NATS.Memory
	return natsbackend.Connect(ctx, c)
}

func (s *Servers) storeConfig(logger *slog.Logger) (natsbackend.Config, error) {
	if _, err := os.Stat(s.Store.PasswordFile); err != nil {
		return natsbackend.Config{}, fmt.Errorf("password of the store: %w", errors.Join(err, backend.ErrUnavailable))
	}
	c := natsbackend.Config{
		URL: s.Store.URL, User: User, PasswordFile: s.Store.PasswordFile, Replicas: s.Store.Replicas, Logger: logger,
		AccountLimits: true,
		OwnStore:      true,
		OnlyURL:       true, // connect only through the Service, because pod addresses change when pods are recreated
	}
	if !strings.HasPrefix(s.Store.URL, "tls:") { // trust the built-in store's CA, except for a tls: URL, which is the user's own server
		c.CAFile, c.Plain = s.Store.beside(store.TrustFile), s.Store.mayBePlain
	}
	return c, nil
}

func (s *Store) beside(name string) string { return filepath.Join(filepath.Dir(s.PasswordFile), name) }

// mayBePlain reports whether the store still allows connections without TLS, according to this pod's mounted Secret.
func (s *Store) mayBePlain() bool {
	mode, err := os.ReadFile(s.beside(store.ModeFile))
	return err != nil || strings.TrimSpace(string(mode)) != store.Required
}

// Dial opens a connection to the built-in store for payloads.
func (s *Servers) Dial() (*nats.Conn, error) {
	c, err := s.storeConfig(s.Logger)
	if err != nil {
		return nil, err
	}
	return natsbackend.Dial(c, "sidestep claims")
}

// Renew rewrites an open backend's credential files from the Secrets that spec now names. Each new connection rereads them.
func (s *Servers) Renew(ctx context.Context, spec backends.Spec) error {
	var err error
	switch spec.Kind {
	case manifest.BackendNATS:
		_, err = s.nats(ctx, spec.ID(), spec.NATS)
	case manifest.BackendKafka:
		_, err = s.kafka(ctx, spec.ID(), spec.Kafka)
	}
	return err
}

// ClaimStore returns the URL of the configured payload store, or of the default store.
func (s *Servers) ClaimStore(c *manifest.ClaimCheck) string {
	switch {
	case c.Store != "":
		return c.Store
	case s.Store.Replicas > 1:
		return fmt.Sprintf("nats://%s?replicas=%d", claimBucket, s.Store.Replicas)
	default:
		return "nats://" + claimBucket
	}
}

// CompleteClaimStore adds the credentials in a Secret to the URL of a payload store.
func (s *Servers) CompleteClaimStore(ctx context.Context, url, secret string) (string, error) {
	if secret == "" {
		return stores.WithAccountLimits(url), nil
	}
	id, err := stores.ID(url)
	if err != nil {
		return "", err
	}
	files, err := s.Secrets.Keep(ctx, "claims-"+id, secret)
	if err != nil {
		return "", err
	}
	if files[keyCredentials] == "" {
		return "", fmt.Errorf("the Secret %s has no key %s", secret, keyCredentials)
	}
	return stores.WithCredentials(url, files[keyCredentials]), nil
}

// These are the keys under which Secrets hold credentials.
const (
	keyCreds, keyNKey, keyToken   = "creds", "nkey", "token"
	keyUser, keyPassword          = "user", "password"
	keyCA, keyCertificate, keyKey = "ca.crt", "tls.crt", "tls.key"
	keyCredentials                = "credentials" // an AWS SDK credentials file
)

func (s *Servers) nats(ctx context.Context, id string, n manifest.NATS) (manifest.NATS, error) {
	if n.Secret == "" {
		return n, nil
	}
	files, err := s.Secrets.Keep(ctx, id, n.Secret)
	if err != nil {
		return n, err
	}
	n.CredentialsFile, n.NKeyFile, n.TokenFile = files[keyCreds], files[keyNKey], files[keyToken]
	if n.User != "" {
		n.PasswordFile = files[keyPassword]
	}
	n.TLS = manifest.NATSTLS{CAFile: files[keyCA], CertFile: files[keyCertificate], KeyFile: files[keyKey]}
	if n.CredentialsFile+n.NKeyFile+n.TokenFile+n.PasswordFile+n.TLS.CAFile+n.TLS.CertFile == "" {
		return n, fmt.Errorf("the Secret %s has none of the keys %s, %s, %s, %s (with nats.user), %s, and %s with %s",
			n.Secret, keyCreds, keyNKey, keyToken, keyPassword, keyCA, keyCertificate, keyKey)
	}
	return n, nil
}

// kafkaLogin points s at the credential files that its SASL mechanism needs. files maps a Secret's keys to file paths.
func kafkaLogin(s *manifest.KafkaSASL, files map[string]string) error {
	switch {
	case s.Mechanism == "AWS_MSK_IAM":
		if s.CredentialsFile = files[keyCredentials]; s.CredentialsFile == "" {
			return fmt.Errorf("want the key %s", keyCredentials)
		}
	case s.Mechanism == "OAUTHBEARER" && s.TokenURL == "":
		if s.TokenFile = files[keyToken]; s.TokenFile == "" {
			return fmt.Errorf("want the key %s, or a tokenURL with the keys %s and %s", keyToken, keyUser, keyPassword)
		}
	default:
		if s.UserFile, s.PasswordFile = files[keyUser], files[keyPassword]; s.UserFile == "" || s.PasswordFile == "" {
			return fmt.Errorf("want the keys %s and %s", keyUser, keyPassword)
		}
	}
	return nil
}

func (s *Servers) kafka(ctx context.Context, id string, k manifest.Kafka) (manifest.Kafka, error) {
	if name := k.SASL.Secret; name != "" {
		files, err := s.Secrets.Keep(ctx, id+"-sasl", name)
		if err != nil {
			return k, err
		}
		if err := kafkaLogin(&k.SASL, files); err != nil {
			return k, fmt.Errorf("the Secret %s: %w", name, err)
		}
	}
	if name := k.TLSSecret; name != "" {
		files, err := s.Secrets.Keep(ctx, id+"-tls", name)
		if err != nil {
			return k, err
		}
		k.Files = manifest.NATSTLS{CAFile: files[keyCA], CertFile: files[keyCertificate], KeyFile: files[keyKey]}
		if k.Files.CAFile+k.Files.CertFile == "" {
			return k, fmt.Errorf("the Secret %s: want the keys %s, or %s with %s, or all three", name, keyCA, keyCertificate, keyKey)
		}
	}
	return k, nil
}
