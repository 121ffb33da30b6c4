package inject

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/kube/ring"
)

// Names of the Kubernetes objects that the Keeper maintains. The Secrets are in Sidestep's namespace, and are installed empty.
const (
	// SlipSecret holds the keys that sign routing slips (see ring.Slips). A slip tells a sidecar which steps to run. Dispatchers mount
	// only the current key, ring.Current.
	SlipSecret = "sidestep-slip-key"
	// CertificateSecret has the certificate of the webhook.
	CertificateSecret = "sidestep-injector-tls"
	// Configuration is the name of the MutatingWebhookConfiguration.
	Configuration = "sidestep-injector"
)

// checkInterval is how often keys are checked for rotation. It is much shorter than the overlap of old and new keys.
const checkInterval = 30 * time.Second

// Keeper rotates the webhook's certificate, and the key with which dispatchers sign their requests to sidecars. It publishes the public
// parts of both. Its fields must not change after first use.
type Keeper struct {
	// Client reads from the API server.
	Client client.Client
	// TrustCache caches the trust ConfigMaps; see NewTrustCache. The caller starts it.
	TrustCache cache.Cache
	// Namespace is the namespace that Sidestep is installed in.
	Namespace string
	// Host is the webhook's host name.
	Host string
	// Every is the interval between key checks, and defaults to 30 seconds. Now defaults to time.Now.
	Every  time.Duration
	Now    func() time.Time
	Logger *slog.Logger

	certificate atomic.Pointer[tls.Certificate]
	bundle      atomic.Pointer[[]byte]
	trusted     atomic.Pointer[string]
}

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (k *Keeper) NeedLeaderElection() bool { return false }

// Certificate implements tls.Config.GetCertificate of the webhook's server.
func (k *Keeper) Certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if c := k.certificate.Load(); c != nil {
		return c, nil
	}
	return nil, fmt.Errorf("the Secret %s has not been read yet", CertificateSecret)
}

// Load reads the keys, and renews the keys that are due.
func (k *Keeper) Load(ctx context.Context) error {
	return errors.Join(k.loadSlips(ctx), k.loadCertificate(ctx))
}

func (k *Keeper) loadSlips(ctx context.Context) error {
	r := ring.Slips()
	s, err := k.rotate(ctx, SlipSecret, r)
	if err != nil {
		return err
	}
	keys, err := r.Trusted(s)
	if err != nil {
		return fmt.Errorf("read Secret %s: %w", SlipSecret, err)
	}
	text := string(keys)
	k.trusted.Store(&text)
	return nil
}

func (k *Keeper) loadCertificate(ctx context.Context) error {
	r := ring.Certificates(k.Host)
	s, err := k.rotate(ctx, CertificateSecret, r)
	if err != nil {
		return err
	}
	c, err := ring.ParseCertificate(s.Data[ring.Current])
	if err != nil {
		return fmt.Errorf("read Secret %s: %w", CertificateSecret, err)
	}
	bundle, err := r.Trusted(s)
	if err != nil {
		return fmt.Errorf("read Secret %s: %w", CertificateSecret, err)
	}
	k.certificate.Store(c)
	k.bundle.Store(&bundle)
	return nil
}

// rotate rotates the keys in a Secret if they are due, and returns the up-to-date Secret. It retries on conflicts.
func (k *Keeper) rotate(ctx context.Context, name string, r *ring.Ring) (*corev1.Secret, error) {
	for {
		s := new(corev1.Secret)
		if err := k.Client.Get(ctx, types.NamespacedName{Namespace: k.Namespace, Name: name}, s); err != nil {
			return nil, fmt.Errorf("look at Secret %s: %w", name, err)
		}
		changed, err := r.Turn(s, k.now())
		if err != nil {
			return nil, fmt.Errorf("renew Secret %s: %w", name, err)
		}
		if !changed {
			return s, nil
		}
		err = k.Client.Update(ctx, s)
		if apierrors.IsConflict(err) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("renew Secret %s: %w", name, err)
		}
		k.Logger.Info("a key is renewed", "secret", name, "next", len(s.Data[ring.Next]) > 0, "former", len(s.Data[ring.Former]) > 0)
		return s, nil
	}
}

func (k *Keeper) now() time.Time {
	if k.Now != nil {
		return k.Now()
	}
	return time.Now()
}

// Start rotates and publishes keys until ctx ends. Load should have succeeded first.
func (k *Keeper) Start(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	poke := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	informer, err := k.TrustCache.GetInformer(ctx, &corev1.ConfigMap{})
	if err != nil {
		return fmt.Errorf("watch ConfigMaps: %w", err)
	}
	registered, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc: poke, UpdateFunc: func(_, o any) { poke(o) },
	})
	if err != nil {
		return fmt.Errorf("watch ConfigMaps: %w", err)
	}
	defer informer.RemoveEventHandler(registered) // an error is harmless, as the cache stops too
	panics.Restart(ctx, k.Logger, "sidecars' keys", func(ctx context.Context) { k.keep(ctx, changed) })
	return nil
}

func (k *Keeper) keep(ctx context.Context, changed <-chan struct{}) {
	every := k.Every
	if every == 0 {
		every = checkInterval
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		if err := errors.Join(k.patchCABundle(ctx), k.publish(ctx)); err != nil && ctx.Err() == nil {
			k.Logger.Error("those who should trust our keys cannot be told; trying again", "error", err)
		}
		if err := k.keepMeshServices(ctx); err != nil && ctx.Err() == nil {
			k.Logger.Error("Istio cannot be told of sidecars, so their steps may be called by their addresses; trying again", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick.C:
			if err := k.Load(ctx); err != nil && ctx.Err() == nil {
				k.Logger.Error("keys cannot be renewed; going on with those that are there", "error", err)
			}
		}
	}
}

// patchCABundle updates the webhook configuration so that the API server trusts the webhook's certificate.
func (k *Keeper) patchCABundle(ctx context.Context) error {
	bundle := k.bundle.Load()
	if bundle == nil {
		return nil
	}
	c := new(admissionregistrationv1.MutatingWebhookConfiguration)
	err := k.Client.Get(ctx, types.NamespacedName{Name: Configuration}, c)
	if apierrors.IsNotFound(err) {
		return nil // injection was not installed, or was turned off
	}
	if err != nil {
		return fmt.Errorf("look at MutatingWebhookConfiguration %s: %w", Configuration, err)
	}
	was := c.DeepCopy()
	same := true
	for i := range c.Webhooks {
		same = same && bytes.Equal(c.Webhooks[i].ClientConfig.CABundle, *bundle)
		c.Webhooks[i].ClientConfig.CABundle = *bundle
	}
	if same {
		return nil
	}
	p := client.MergeFromWithOptions(was, client.MergeFromWithOptimisticLock{})
	if err := k.Client.Patch(ctx, c, p); err != nil && !apierrors.IsConflict(err) {
		return fmt.Errorf("patch MutatingWebhookConfiguration %s: %w", Configuration, err)
	}
	return nil
}
