package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/cloudevents/sdk-go/v2/binding"
	cloudevents "github.com/cloudevents/sdk-go/v2/event"
	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"
	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	corev1listers "k8s.io/client-go/listers/core/v1"
	toolscache "k8s.io/client-go/tools/cache"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/auth"
	policylisters "knative.dev/eventing/pkg/client/listers/eventing/v1alpha1"
	"knative.dev/eventing/pkg/eventingtls"
	kubeclient "knative.dev/pkg/client/injection/kube/client"
	"knative.dev/pkg/configmap"
	"knative.dev/pkg/injection"
	"knative.dev/pkg/logging"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// verifierPause is the minimum delay between attempts to fetch the token verification keys from the API server.
const verifierPause = 5 * time.Second

// access authorizes senders, and gets tokens for outgoing events.
type access struct {
	features func() feature.Flags
	object   func(key string) *v1alpha1.SidestepChannel
	policies policylisters.EventPolicyLister
	bundles  corev1listers.ConfigMapNamespaceLister
	tokens   *auth.OIDCTokenProvider
	// verify returns an error unless the token is valid for the given subject and audience.
	verify func(ctx context.Context, flags feature.Flags, audience, subject, authorization string) error
	logger *slog.Logger

	known tokens

	// ctx has the values that Knative's code takes from a context: the REST config, the client and a logger.
	ctx context.Context

	mu       sync.Mutex
	verifier *auth.Verifier
	tried    time.Time
}

// indexed returns the cache's indexer for a kind of object.
func (p *process) indexed(ctx context.Context, of client.Object) (toolscache.Indexer, error) {
	i, err := p.cache.GetInformer(ctx, of)
	if err != nil {
		return nil, fmt.Errorf("watch %T: %w", of, err)
	}
	shared, ok := i.(interface{ GetIndexer() toolscache.Indexer })
	if !ok {
		return nil, fmt.Errorf("watch %T: an informer without an index", of)
	}
	return shared.GetIndexer(), nil
}

func newAccess(ctx context.Context, p *process) (*access, error) {
	policies, err := p.indexed(ctx, &eventingv1alpha1.EventPolicy{})
	if err != nil {
		return nil, err
	}
	kube, err := kubernetes.NewForConfig(p.API)
	if err != nil {
		return nil, err
	}
	// Silence Knative's logging, which only duplicates the errors that it returns.
	ctx = logging.WithLogger(ctx, zap.NewNop().Sugar())
	ctx = injection.WithConfig(ctx, p.API)
	ctx = context.WithValue(ctx, kubeclient.Key{}, kube)
	a := &access{
		features: p.watcher.Features,
		object:   p.watcher.Channel,
		policies: policylisters.NewEventPolicyLister(policies),
		bundles:  bundles{p.cache, p.Namespace},
		tokens:   auth.NewOIDCTokenProvider(ctx),
		logger:   p.Logger,
		ctx:      ctx,
	}
	a.verify = a.verifyToken
	return a, nil
}

// token implements egress.Config.Token.
func (a *access) token(_ context.Context, identity, audience string) (string, error) {
	namespace, name, _ := strings.Cut(identity, "/")
	return a.tokens.GetJWT(types.NamespacedName{Namespace: namespace, Name: name}, audience)
}

// clientTLS implements egress.Config.TLS. It trusts the same certificates as Knative's clients.
func (a *access) clientTLS(caCerts string) (*tls.Config, error) {
	return eventingtls.GetTLSClientConfig(eventingtls.ClientConfig{CACerts: &caCerts, TrustBundleConfigMapLister: a.bundles})
}

// admit returns the ingress.Handler.Admit function for the TLS port if secure is true, and otherwise for the plain port.
func (a *access) admit(secure bool) func(context.Context, *channel.Channel, string) (func(*event.Event) error, error) {
	return func(ctx context.Context, c *channel.Channel, authorization string) (func(*event.Event) error, error) {
		flags := a.features()
		switch {
		case !secure && flags.IsStrictTransportEncryption():
			return nil, ingress.Refuse(http.StatusNotFound, "transport-encryption is strict: send to the https address of the channel")
		case secure && !flags.IsStrictTransportEncryption() && !flags.IsPermissiveTransportEncryption():
			return nil, ingress.Refuse(http.StatusNotFound, "transport-encryption is disabled: send to the http address of the channel")
		case !flags.IsOIDCAuthentication():
			return nil, nil
		}
		return a.authenticate(ctx, flags, c, authorization)
	}
}

// authenticate verifies the token, and returns the function that checks the event.
func (a *access) authenticate(
	ctx context.Context, flags feature.Flags, c *channel.Channel, authorization string,
) (func(*event.Event) error, error) {
	object := a.object(watch.Key(c.Namespace, c.Name))
	if object == nil {
		return nil, ingress.Refuse(http.StatusNotFound, "the channel is being removed")
	}
	subject, expires, err := subjectOf(authorization)
	if err != nil {
		return nil, ingress.Refuse(http.StatusUnauthorized, err.Error())
	}
	audience := auth.GetAudience(object.Recipient())
	key := keyOf(audience, authorization)
	if !a.known.has(key) {
		err := a.verify(ctx, flags, audience, subject, authorization)
		if errors.Is(err, errNoKeys) {
			return nil, err
		}
		if err != nil {
			a.logger.Debug("a token is refused", "channel", watch.Key(c.Namespace, c.Name), "error", err)
			return nil, ingress.Refuse(http.StatusUnauthorized, "the token cannot be verified for the audience "+audience)
		}
		a.known.add(key, expires)
	}
	return a.authorize(flags, object, subject)
}

var errNoKeys = errors.New("the keys that tokens are signed with are not known yet")

// verifyToken implements access.verify.
func (a *access) verifyToken(ctx context.Context, flags feature.Flags, audience, subject, authorization string) error {
	v := a.ready()
	if v == nil {
		return errNoKeys
	}
	req := (&http.Request{Method: http.MethodPost, Header: http.Header{}, Body: http.NoBody}).WithContext(ctx)
	req.Header.Set(auth.AuthHeaderKey, authorization)
	// The verifier only works on requests, so wrap the token in a request. Then check that the token is from the claimed subject.
	return v.VerifyRequestFromSubject(ctx, flags, &audience, subject, req, discard{})
}

// authorize applies a channel's EventPolicies like Knative's Verifier. Policies can filter on event attributes, so it may return
// a function that finishes the check on the event.
func (a *access) authorize(flags feature.Flags, c *v1alpha1.SidestepChannel, subject string) (func(*event.Event) error, error) {
	kind, to := c.Recipient()
	refused := ingress.Refuse(http.StatusForbidden, fmt.Sprintf("%s may not send to %s %s: name it in an EventPolicy (from.ref or from.sub)",
		subject, kind.Kind, to.Name))
	if len(c.Status.Policies) > 0 {
		allowed, err := auth.SubjectWithFiltersFromPolicyRef(a.policies, c.Namespace, c.Status.Policies)
		if err != nil {
			return nil, fmt.Errorf("look at EventPolicies: %w", err)
		}
		return func(e *event.Event) error {
			ce, err := cloudEvent(a.ctx, e)
			if err != nil {
				return ingress.Refuse(http.StatusBadRequest, err.Error())
			}
			if !auth.SubjectAndFiltersPass(a.ctx, subject, allowed, ce, logging.FromContext(a.ctx)) {
				return refused
			}
			return nil
		}, nil
	}
	switch {
	case flags.IsAuthorizationDefaultModeDenyAll():
		return nil, refused
	case flags.IsAuthorizationDefaultModeSameNamespace() && !strings.HasPrefix(subject, "system:serviceaccount:"+c.Namespace+":"):
		return nil, refused
	}
	return nil, nil
}

// cloudEvent converts e for a policy's filters, which look at attributes only.
func cloudEvent(ctx context.Context, e *event.Event) (*cloudevents.Event, error) {
	header := http.Header{}
	event.AppendHTTPHeader(header.Add, e)
	m := cehttp.NewMessage(header, http.NoBody)
	defer m.Finish(nil)
	return binding.ToEvent(ctx, m)
}

// ready returns the verifier once it has keys, or nil.
func (a *access) ready() *auth.Verifier {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.verifier != nil && a.verifier.IsReady() {
		return a.verifier
	}
	if time.Since(a.tried) < verifierPause {
		return nil
	}
	a.tried = time.Now()
	a.verifier = auth.NewVerifier(a.ctx, a.policies, a.bundles, &once{a.features()})
	if !a.verifier.IsReady() {
		return nil
	}
	return a.verifier
}

// once is a stub configmap.Watcher that reports the feature flags a single time. Knative's code needs no updates from it, because we pass
// the latest flags with every request.
type once struct{ flags feature.Flags }

func (o *once) Watch(name string, observers ...configmap.Observer) {
	cm := &corev1.ConfigMap{Data: make(map[string]string, len(o.flags))}
	cm.Name = name
	for k, v := range o.flags {
		cm.Data[k] = string(v)
	}
	for _, observe := range observers {
		observe(cm)
	}
}

func (o *once) Start(<-chan struct{}) error { return nil }

// discard is a ResponseWriter that drops the verifier's response, because we write our own.
type discard struct{}

func (discard) Header() http.Header         { return http.Header{} }
func (discard) Write(b []byte) (int, error) { return len(b), nil }
func (discard) WriteHeader(int)             {}
