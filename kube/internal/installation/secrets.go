package installation

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"knative.dev/pkg/network"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/kube/ring"
)

// Sidestep's processes share these Secrets. The controller generates their contents, because a password or key shipped in the install
// manifest would be known to everyone.
const (
	// StoreSecret is the built-in store's Secret. It has the clients' password (PasswordKey), the certificates that clients trust
	// (TrustKey), and the store's own certificate, which package ring rotates.
	StoreSecret = "sidestep-store"
	PasswordKey = "password"
	TrustKey    = store.TrustFile
	// modeKey is the entry that says whether the store requires TLS.
	modeKey = store.ModeFile
	// SigningSecret has the keys that sign internal headers, see ring.Signing.
	SigningSecret = "sidestep-signing"
	SigningKey    = ring.SigningKey
)

// renewInterval is how often keys are checked for rotation. It is much shorter than the overlap of old and new keys.
const renewInterval = 30 * time.Second

// oldestPoll is how often all logs are checked for their oldest record, to decide whether a retired key can be deleted.
const oldestPoll = time.Hour

var errAskLater = errors.New("asked not long ago")

// offered is the store mode in which TLS is optional.
const offered = "offered"

// ReadKey returns the key that signs internal headers.
func ReadKey(ctx context.Context, c client.Client, namespace string) ([]byte, error) {
	secret := new(corev1.Secret)
	if err := c.Get(ctx, types.NamespacedName{Namespace: namespace, Name: SigningSecret}, secret); err != nil {
		return nil, fmt.Errorf("look at Secret %s: %w", SigningSecret, err)
	}
	key, err := base64.RawURLEncoding.DecodeString(string(secret.Data[SigningKey]))
	if err != nil {
		return nil, fmt.Errorf("key %s of Secret %s: want base64url without padding", SigningKey, SigningSecret)
	}
	return key, nil
}

// FillSecrets fills the shared secrets that are empty, as they are after installation, and renews
// the keys that are due.
func FillSecrets(ctx context.Context, c client.Client, namespace string) error {
	return renewSecrets(ctx, c, namespace, time.Now(), nil)
}

// renewSecrets fills in the shared Secrets and rotates the keys that are due. The callback returns when the oldest record in any log was
// stored, which decides whether an old signing key is still needed.
func renewSecrets(ctx context.Context, c client.Client, namespace string, now time.Time, oldest func() (time.Time, error)) error {
	users, err := usersOfSecrets(ctx, c, namespace)
	if err != nil {
		return err
	}
	older, err := besideOlderRelease(ctx, c, namespace, now)
	if err != nil {
		return err
	}
	return errors.Join(
		change(ctx, c, namespace, StoreSecret, func(s *corev1.Secret) error {
			return renewStore(s, hostsOf(StoreSecret, namespace), now, users, older)
		}),
		// Ignore a missing history Secret, because only run history needs it.
		client.IgnoreNotFound(change(ctx, c, namespace, historyName, func(s *corev1.Secret) error {
			return renewCertificate(s, hostsOf(historyName, namespace), now)
		})),
		change(ctx, c, namespace, SigningSecret, func(s *corev1.Secret) error {
			r := ring.SigningKeyRing()
			r.Known, r.Oldest = users.allTake(SigningSecret, ring.SigningKeys) && !users.replaced(), oldest
			_, err := r.Turn(s, now)
			return err
		}),
	)
}

// change reads a Secret, applies f, and writes the Secret back if it changed.
func change(ctx context.Context, c client.Client, namespace, name string, f func(*corev1.Secret) error) error {
	s := new(corev1.Secret)
	if err := c.Get(ctx, types.NamespacedName{Namespace: namespace, Name: name}, s); err != nil {
		return fmt.Errorf("look at Secret %s: %w", name, err)
	}
	was := s.DeepCopy()
	if s.Data == nil {
		s.Data = make(map[string][]byte)
	}
	if err := f(s); err != nil {
		return fmt.Errorf("renew Secret %s: %w", name, err)
	}
	if maps.EqualFunc(was.Data, s.Data, bytes.Equal) && maps.Equal(was.Annotations, s.Annotations) {
		return nil
	}
	// Ignore a conflict, which means that another process has already renewed the Secret.
	if err := c.Update(ctx, s); err != nil && !apierrors.IsConflict(err) {
		return fmt.Errorf("write Secret %s: %w", name, err)
	}
	return nil
}

// fill sets a Secret's entry to a random string if it is empty.
func fill(s *corev1.Secret, key string) {
	if len(s.Data[key]) > 0 {
		return
	}
	b := make([]byte, 32)
	rand.Read(b)
	s.Data[key] = []byte(base64.RawURLEncoding.EncodeToString(b))
}

// hostsOf returns the DNS names of a Service.
func hostsOf(service, namespace string) []string {
	return []string{service, service + "." + namespace, service + "." + namespace + ".svc", network.GetServiceHostname(service, namespace)}
}

// renewCertificate rotates a shared certificate if it is due, and updates the list of trusted certificates.
func renewCertificate(s *corev1.Secret, hosts []string, now time.Time) (err error) {
	r := ring.Members(hosts...)
	if _, err = r.Turn(s, now); err == nil {
		s.Data[TrustKey], err = r.Trusted(s)
	}
	return err
}

// renewStore updates the built-in store's Secret, and decides whether the store requires TLS. Older releases connect without TLS. So TLS
// stays optional while any of their pods run, or while a rollback is announced (older is true).
func renewStore(s *corev1.Secret, hosts []string, now time.Time, u users, older bool) error {
	fill(s, PasswordKey)
	if err := renewCertificate(s, hosts, now); err != nil {
		return err
	}
	switch {
	case older, !u.allTake(StoreSecret, TrustKey), len(s.Data[modeKey]) == 0 && u.replaced():
		s.Data[modeKey] = []byte(offered)
	case !u.replaced():
		s.Data[modeKey] = []byte(store.Required)
	}
	return nil
}

// keepSecrets renews the keys that are due, and applies them, until ctx ends.
func (s *System) keepSecrets(ctx context.Context) {
	tick := time.NewTicker(renewInterval)
	defer tick.Stop()
	var asked time.Time
	oldest := func() (time.Time, error) {
		if now := s.now(); now.Sub(asked) >= oldestPoll {
			asked = now
			return s.oldest(ctx, "")
		}
		return time.Time{}, errAskLater
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		err := renewSecrets(ctx, s.Client, s.Namespace, s.now(), oldest)
		if err == nil {
			err = s.useKeys(ctx)
		}
		if err != nil && ctx.Err() == nil {
			s.Logger.Error("keys cannot be renewed; going on with those that are there", "error", err)
		}
	}
}

// useKeys reloads the signing keys with which the payload stores verify claims (references to stored payloads).
func (s *System) useKeys(ctx context.Context) error {
	keys, err := s.signingKeys(ctx)
	if err != nil {
		return err
	}
	return signing.Use(keys, s.Keys, nil)
}

func (s *System) signingKeys(ctx context.Context) ([]signing.Key, error) {
	secret := new(corev1.Secret)
	if err := s.Client.Get(ctx, types.NamespacedName{Namespace: s.Namespace, Name: SigningSecret}, secret); err != nil {
		return nil, fmt.Errorf("look at Secret %s: %w", SigningSecret, err)
	}
	keys, err := signing.Parse(secret.Data[ring.SigningKeys])
	if err != nil {
		return nil, fmt.Errorf("read Secret %s: %w", SigningSecret, err)
	}
	return keys, nil
}
