package serve

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/sidestep-dev/sidestep/colocate"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/kube/pods"
)

// slipKeyPoll is how often the routing slip key file is reread. A kubelet takes a minute or two to update it.
const slipKeyPoll = 5 * time.Second

// colocation is this process's state for steps that share a pod.
type colocation struct {
	keyFile string
	content []byte // last contents read from keyFile
	found   atomic.Pointer[pods.Found]

	mu   sync.Mutex // guards pods, and orders the calls of setPods
	pods colocate.Map
}

// key reads the key that signs routing slips, which let steps in one pod pass an event directly to each other. It returns nil if
// no file is configured, which disables that feature.
func (c *colocation) key() (ed25519.PrivateKey, error) {
	if c.keyFile == "" {
		return nil, nil
	}
	b, err := os.ReadFile(c.keyFile)
	if err != nil {
		return nil, fmt.Errorf("read slip key: %w", err)
	}
	key, err := signing.ParseSlipKey(b)
	if err != nil {
		return nil, fmt.Errorf("read slip key %s: %w", c.keyFile, err)
	}
	c.content = b
	return key, nil
}

// byReference implements watch.Options.ByReference.
func (c *colocation) byReference(url string) bool { return c.found.Load().ByReference(url) }

// behindProxy implements watch.Options.BehindProxy.
func (c *colocation) behindProxy(url string) bool { return c.found.Load().BehindProxy(url) }

// podsPoll is how often a dispatcher that may not read Pods checks whether it has gained that permission.
const podsPoll = time.Minute

// mayReadPods reports whether this process may watch the cluster's Pods. That permission is in a separate, optional role.
func mayReadPods(ctx context.Context, api kubernetes.Interface) (bool, error) {
	return mayWatch(ctx, api, authorizationv1.ResourceAttributes{Resource: "pods"}, endpointSlices)
}

var endpointSlices = authorizationv1.ResourceAttributes{Group: "discovery.k8s.io", Resource: "endpointslices"}

// mayWatch reports whether the API server lets this process watch all objects of some kinds.
func mayWatch(ctx context.Context, api kubernetes.Interface, kinds ...authorizationv1.ResourceAttributes) (bool, error) {
	for _, resource := range kinds {
		resource.Verb = "watch"
		review, err := api.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
			Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &resource},
		}, metav1.CreateOptions{})
		if err != nil || !review.Status.Allowed {
			return false, err
		}
	}
	return true, nil
}

// watchPods runs a pods.Watcher. The Watcher ignores Pods unless Config.SlipKeyFile is set and RBAC lets us read them. If that permission
// is granted later, watchPods starts a new Watcher that does read Pods.
func (p *process) watchPods(ctx context.Context, api kubernetes.Interface, watcher func() *pods.Watcher) error {
	wanted := p.colocation.keyFile != ""
	if wanted {
		may, err := mayReadPods(ctx, api)
		if may {
			return watcher().Run(ctx)
		}
		p.Logger.Warn("steps are called by their addresses, as this dispatcher may not read Pods: "+
			"set dispatcher.readPods in the Helm chart, or apply config/200-roles-pods.yaml from Sidestep's repository", "answer", reason(err))
	}
	without, stop := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer func() { stop(); asking.Wait() }()
	if wanted {
		asking.Go(func() {
			p.awaitPods(without, api)
			stop()
		})
	}
	w := watcher()
	w.NoPods, w.NoSlipKey = true, !wanted
	if err := w.Run(without); err != nil || ctx.Err() != nil {
		return err
	}
	p.Logger.Info("this dispatcher may read Pods now: steps that share one are called there")
	return watcher().Run(ctx)
}

// reason describes a failed permission check for the log.
func reason(err error) string {
	if err != nil {
		return err.Error()
	}
	return "it is not allowed to"
}

// awaitPods returns when this process may read Pods, or ctx has ended.
func (p *process) awaitPods(ctx context.Context, api kubernetes.Interface) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(podsPoll):
		}
		if may, _ := mayReadPods(ctx, api); may {
			return
		}
	}
}

// podsWatcher returns a watcher that tells the replica which steps share a pod. The table also depends on which steps are behind a proxy,
// and which receive large payloads as URLs. The watcher calls changed() when either of these changes.
func (p *process) podsWatcher(r *replica.Replica, changed func()) *pods.Watcher {
	return &pods.Watcher{
		Cache: p.cache, ClusterDomain: p.ClusterDomain, Self: p.Namespace + "/" + p.Pod, Logger: p.Logger,
		Apply: func(f *pods.Found) error {
			p.router.View().Set(f.Servers)
			if err := p.setPods(r, f.Map); err != nil {
				return err
			}
			if was := p.colocation.found.Swap(f); !f.SameReferences(was) || !f.SameProxies(was) {
				changed()
				p.router.AskGuardAgain()
			}
			return nil
		},
	}
}

// renewSlipKey reloads the routing slip key into r whenever its file changes, until ctx ends.
func (p *process) renewSlipKey(ctx context.Context, r *replica.Replica) {
	c := &p.colocation
	if c.keyFile == "" {
		return
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(slipKeyPoll):
		}
		was := c.content
		key, err := c.key()
		if err == nil && !bytes.Equal(was, c.content) {
			err = r.SetSlipKey(key)
			p.Logger.Info("slips are signed with another key")
		}
		if err != nil {
			p.Logger.Error("the key for slips cannot be used; going on with the one before", "error", err)
		}
	}
}
