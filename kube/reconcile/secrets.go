package reconcile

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

// The secrets that the processes of one installation share. They are made once, here, since a value
// in the install file would be no secret.
const (
	// StoreSecret has the clients' password under PasswordKey; the store's certificate, as a ring;
	// and the certificates that clients trust under TrustKey.
	StoreSecret = "sidestep-store"
	PasswordKey = "password"
	TrustKey    = store.TrustFile
	// modeKey says whether the store serves with TLS alone.
	modeKey = store.ModeFile
	// SigningSecret has the keys that sign internal headers, see ring.Signing.
	SigningSecret = "sidestep-signing"
	SigningKey    = ring.SigningKey
)

// renewEvery is how often keys are checked: a small part of a ring's overlap.
const renewEvery = 30 * time.Second

// askOldest is how often all logs are asked whether a former key can be forgotten.
const askOldest = time.Hour

var errAskLater = errors.New("asked not long ago")

// offered is the mode of a store that serves without TLS, too.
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

// renewSecrets takes oldest from ring.Signing.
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
		// An installation without it only lacks history.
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

// change writes a Secret if f has changed it.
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
	// A conflict means that another process has done the same first.
	if err := c.Update(ctx, s); err != nil && !apierrors.IsConflict(err) {
		return fmt.Errorf("write Secret %s: %w", name, err)
	}
	return nil
}

// fill puts a random text where there is nothing.
func fill(s *corev1.Secret, key string) {
	if len(s.Data[key]) > 0 {
		return
	}
	b := make([]byte, 32)
	rand.Read(b)
	s.Data[key] = []byte(base64.RawURLEncoding.EncodeToString(b))
}

// hostsOf returns the names of a Service.
func hostsOf(service, namespace string) []string {
	return []string{service, service + "." + namespace, service + "." + namespace + ".svc", network.GetServiceHostname(service, namespace)}
}

// renewCertificate brings a shared certificate up to date, and the list of those that are trusted.
func renewCertificate(s *corev1.Secret, hosts []string, now time.Time) (err error) {
	r := ring.Members(hosts...)
	if _, err = r.Turn(s, now); err == nil {
		s.Data[TrustKey], err = r.Trusted(s)
	}
	return err
}

// renewStore brings the store's Secret up to date. Nobody is served without TLS any more once all
// know it, unless an older release is to come that does not.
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
	tick := time.NewTicker(renewEvery)
	defer tick.Stop()
	var asked time.Time
	oldest := func() (time.Time, error) {
		if now := s.now(); now.Sub(asked) >= askOldest {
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

// useKeys makes the payload stores accept claims that the present keys have signed.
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
