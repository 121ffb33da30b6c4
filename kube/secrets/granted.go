package secrets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// WorkflowLabel must be "true" on every Secret that workflows use. RBAC access alone is not enough, because dispatchers can read
// their own Secrets, and may have been given access to a whole namespace.
const WorkflowLabel = "sidestep.dev/for-workflows"

// StreamLabel is WorkflowLabel for sources and sinks. It is separate, because the author of a workflow can read the workflow's Secrets.
const StreamLabel = "sidestep.dev/for-streams"

const (
	// maxAge is how long a cached Secret stays in use while the API server is down. Normally it is reread after the poll interval.
	maxAge      = 5 * time.Minute
	readTimeout = 5 * time.Second
)

// Granted reads and caches the Secrets that workflows, or sources and sinks, may use; see WorkflowLabel. It is safe for concurrent use.
type Granted struct {
	// Reader reads from the API server.
	Reader client.Reader
	// Label must be "true" on a Secret. It defaults to WorkflowLabel.
	Label string

	reading singleflight.Group
	mu      sync.Mutex
	known   map[types.NamespacedName]grant
}

// grant is the cached result of reading a Secret.
type grant struct {
	keys map[string]string
	err  error
	// The times of the last read attempt and of the API server's last response.
	asked, answered time.Time
}

// Read implements channel.Secrets.
func (g *Granted) Read(ctx context.Context, namespace, name string) (map[string]string, error) {
	key := types.NamespacedName{Namespace: namespace, Name: name}
	last := g.last(key)
	if time.Since(last.asked) >= poll {
		// Concurrent calls share this request, so one caller's context must not cancel it.
		_, _, _ = g.reading.Do(key.String(), func() (any, error) { g.refresh(context.WithoutCancel(ctx), key); return nil, nil })
		last = g.last(key)
	}
	return last.keys, last.err
}

func (g *Granted) last(key types.NamespacedName) grant {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.known[key]
}

func (g *Granted) refresh(ctx context.Context, key types.NamespacedName) {
	keys, err := g.get(ctx, key)
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	next := grant{keys: keys, err: err, answered: now}
	if errors.Is(err, flow.ErrSecretsAway) {
		if next = g.known[key]; now.Sub(next.answered) >= maxAge {
			next = grant{err: err}
		}
	}
	next.asked = now
	if g.known == nil {
		g.known = map[types.NamespacedName]grant{}
	}
	maps.DeleteFunc(g.known, func(_ types.NamespacedName, unused grant) bool { return now.Sub(unused.asked) >= maxAge })
	g.known[key] = next
}

func (g *Granted) get(ctx context.Context, key types.NamespacedName) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s, label := new(corev1.Secret), cmp.Or(g.Label, WorkflowLabel)
	switch err := g.Reader.Get(ctx, key, s); {
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("bind the ServiceAccount sidestep-dispatcher to a Role in %s that may get the Secret %s", key.Namespace, key.Name)
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("make the Secret %s, with the label %s=true", key, label)
	case err != nil:
		return nil, fmt.Errorf("%w: get the Secret %s: %w", flow.ErrSecretsAway, key, err)
	case s.Labels[label] != "true":
		return nil, fmt.Errorf("give the Secret %s the label %s=true", key, label)
	}
	keys := make(map[string]string, len(s.Data))
	for name, value := range s.Data {
		keys[name] = string(value)
	}
	return keys, nil
}
