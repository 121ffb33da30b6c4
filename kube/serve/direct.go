package serve

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/direct"
	"github.com/sidestep-dev/sidestep/kube/internal/informers"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

const (
	// settingPoll is how often to check whether config-sidestep enables direct calls to Knative Services.
	settingPoll = time.Second
	// servingPoll is how often to check whether Knative Serving is installed and this process may watch it.
	servingPoll = time.Minute
	// guardPoll is how often we check whether Knative's ingress enforces authorization, which direct calls would bypass.
	guardPoll = 10 * time.Second
)

// followed is a watch.Applier that also passes each applied table to a Router.
type followed struct {
	watch.Applier
	router *direct.Router
}

// Apply implements watch.Applier.
func (f followed) Apply(t *channel.Table) (uint64, error) {
	epoch, err := f.Applier.Apply(t)
	if err == nil {
		f.router.Follow(t)
	}
	return epoch, err
}

// callDirectly manages the watch on Knative Serving, which we need to bypass the gateway and to wake Services that have scaled to zero.
// Until ctx ends, it calls run() whenever wanted() is true and Serving is installed and readable. run() does the watching, and must block
// until its context ends or the watch fails.
func (p *process) callDirectly(ctx context.Context, api kubernetes.Interface, wanted func() bool, run func(context.Context) error) {
	var asked time.Time
	told := ""
	for sleep.For(ctx, settingPoll) {
		if !wanted() {
			asked = time.Time{}
			continue
		}
		if time.Since(asked) < servingPoll {
			continue
		}
		asked = time.Now()
		there, err := mayWatchServing(ctx, api)
		if there {
			told = ""
			err = runWhile(ctx, wanted, run)
		}
		if err != nil && ctx.Err() == nil && err.Error() != told {
			told = err.Error()
			p.Logger.Warn("Knative Services are called by their URLs, and are not woken ahead of events", "why", err)
		}
	}
}

// mayWatchServing reports whether Knative Serving is installed and this process may watch its KIngresses. It is not an error if
// Serving is missing.
func mayWatchServing(ctx context.Context, api kubernetes.Interface) (bool, error) {
	found, err := api.Discovery().ServerResourcesForGroupVersion(direct.IngressKind.GroupVersion().String())
	switch {
	case apierrors.IsNotFound(err) || discovery.IsGroupDiscoveryFailedError(err):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("ask for the kinds of Knative Serving: %w", err)
	}
	for _, r := range found.APIResources {
		if r.Kind != direct.IngressKind.Kind {
			continue
		}
		may, err := mayWatch(ctx, api, authorizationv1.ResourceAttributes{Group: direct.IngressKind.Group, Resource: r.Name}, endpointSlices)
		if !may && err == nil {
			err = errNoServingRole
		}
		return may, err
	}
	return false, nil
}

var errNoServingRole = errors.New("this dispatcher may not read KIngresses: " +
	"set dispatcher.readIngresses in the Helm chart, or apply config/200-roles-serving.yaml from Sidestep's repository")

// runWhile calls run(), and cancels run's context once wanted() returns false.
func runWhile(ctx context.Context, wanted func() bool, run func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	var looking sync.WaitGroup
	defer looking.Wait()
	defer stop()
	looking.Go(func() {
		for wanted() && sleep.For(ctx, settingPoll) {
		}
		stop()
	})
	return run(ctx)
}

var errGatewayWanted = errors.New("dispatch.knativeServices is gateway")

// respectGuards keeps direct calls from skipping the authorization checks of Knative's gateway. While run() executes, it polls for such
// checks, and tells the Router not to bypass a gateway that has them. With Dispatch.PastGuards set, calls bypass the gateway anyway, but
// the Router still will not redirect them to a merged Knative Service that runs several steps.
func (p *process) respectGuards(ctx context.Context, api kubernetes.Interface, run func(context.Context) error) error {
	bypass := func() bool { return p.resources.now().Config.Dispatch.Direct }
	var bypassed bool
	var looked time.Time
	look := func() error {
		if bypassed, looked = bypass(), time.Now(); !bypassed { // direct calls are off, so the router is only needed to wake Services
			p.router.Respect(func(string) error { return errGatewayWanted })
			return nil
		}
		respect := p.router.Respect
		if p.resources.now().Config.Dispatch.PastGuards {
			respect = p.router.RespectForStandIns
		}
		g, err := direct.LookForGuard(ctx, api)
		if err == nil {
			respect(g.AndMesh(p.colocation.behindProxy))
		}
		return err
	}
	for p.colocation.found.Load() == nil { // wait for pod discovery, which look() needs to detect a service mesh
		if !sleep.For(ctx, settingPoll/10) {
			return nil
		}
	}
	if err := look(); err != nil {
		return err // callDirectly tries again
	}
	ctx, stop := context.WithCancel(ctx)
	var looking sync.WaitGroup
	defer looking.Wait()
	defer stop()
	looking.Go(func() {
		for sleep.For(ctx, settingPoll) {
			if bypass() != bypassed || time.Since(looked) >= guardPoll {
				_ = look() // on error keep the last result; the ingress cannot change while the API server is down
			}
		}
	})
	return run(ctx)
}

// withAutoscalers calls watch(), and tells it whether RBAC lets us watch Knative's autoscaler objects. If that permission is granted later,
// withAutoscalers cancels the watch, so that the caller can restart it with autoscalers.
func (p *process) withAutoscalers(ctx context.Context, api kubernetes.Interface, watch func(ctx context.Context, autoscalers bool) error) error {
	if mayWatchAutoscalers(ctx, api) {
		return watch(ctx, true)
	}
	p.Logger.Info("Knative Services are called by way of activators where Knative Serving has these in between. " +
		"To call their pods, set dispatcher.readAutoscalers in the Helm chart, or apply config/serving/autoscalers.yaml from Sidestep's repository")
	ctx, stop := context.WithCancel(ctx)
	var looking sync.WaitGroup
	defer looking.Wait()
	defer stop()
	looking.Go(func() {
		for sleep.For(ctx, servingPoll) && !mayWatchAutoscalers(ctx, api) {
		}
		stop()
	})
	return watch(ctx, false)
}

func mayWatchAutoscalers(ctx context.Context, api kubernetes.Interface) bool {
	found, err := api.Discovery().ServerResourcesForGroupVersion(direct.AutoscalerKind.GroupVersion().String())
	if err != nil {
		return false
	}
	var kinds []authorizationv1.ResourceAttributes
	for _, r := range found.APIResources {
		if r.Name == "podautoscalers" || r.Name == "metrics" {
			kinds = append(kinds, authorizationv1.ResourceAttributes{Group: direct.AutoscalerKind.Group, Resource: r.Name})
		}
	}
	may := len(kinds) == 2
	if may {
		may, err = mayWatch(ctx, api, kinds...)
	}
	return may && err == nil
}

// watchServing runs router until ctx ends, Knative Serving is uninstalled, or the permission to watch it is revoked. autoscalers
// is passed to Router.Run.
func watchServing(ctx context.Context, api *rest.Config, router *direct.Router, autoscalers bool) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	objects, err := cache.New(api, cache.Options{
		Scheme: clientgoscheme.Scheme, ByObject: direct.ByObject(), NewInformer: informers.New,
		DefaultWatchErrorHandler: func(watching context.Context, r *toolscache.Reflector, err error) {
			if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
				stop(err)
				return
			}
			toolscache.DefaultWatchErrorHandler(watching, r, err)
		},
	})
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	running.Go(func() {
		if err := objects.Start(ctx); err != nil {
			stop(err)
		}
	})
	if err := router.Run(ctx, objects, autoscalers); err != nil {
		return err
	}
	if err := context.Cause(ctx); apierrors.IsForbidden(err) {
		return errNoServingRole
	}
	return nil
}
