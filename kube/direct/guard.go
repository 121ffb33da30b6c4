package direct

import (
	"context"
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// A Guard returns an error if requests to Knative Services must not bypass the gateway of the given ingress class.
type Guard func(class string) error

// These names identify the Kourier ingress and its authorization settings.
const (
	classAnnotation = "networking.knative.dev/ingress.class"
	kourierClass    = "kourier.ingress.networking.knative.dev"
	kourierName     = "net-kourier-controller"
	kourierConfig   = "config-kourier"
	authorizerEnv   = "KOURIER_EXTAUTHZ_HOST"
	authorizerKey   = "extauthz-host"
)

var (
	errAuthorizes = errors.New("its ingress authorizes requests (external authorization of Kourier)")
	errNoKourier  = errors.New("there is no Deployment " + kourierName + ", which says whether the ingress authorizes requests")
	errMayNotLook = errors.New("this dispatcher may not see whether the ingress authorizes requests: " +
		"set dispatcher.readIngresses in the Helm chart, or apply config/200-roles-serving.yaml from Sidestep's repository")
)

// LookForGuard queries the API server to find out whether the ingress checks authorization. This works only for Kourier. Other
// ingresses support many kinds of policy, so their gateways are never bypassed.
func LookForGuard(ctx context.Context, api kubernetes.Interface) (Guard, error) {
	kourier, err := checkKourier(ctx, api)
	if err != nil {
		return nil, err
	}
	return func(class string) error {
		if class == kourierClass {
			return kourier
		}
		return fmt.Errorf("its ingress (%s) may authorize requests; if it does not, set knativeServices: direct under dispatch in config-sidestep", class)
	}, nil
}

// checkKourier returns the reason why Kourier's gateway must not be bypassed. A nil reason means that it may be.
func checkKourier(ctx context.Context, api kubernetes.Interface) (why, err error) {
	// Knative installs Kourier in the first namespace, OpenShift in the second.
	for _, namespace := range []string{"knative-serving", "knative-serving-ingress"} {
		d, err := api.AppsV1().Deployments(namespace).Get(ctx, kourierName, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			continue
		case apierrors.IsForbidden(err):
			return errMayNotLook, nil
		case err != nil:
			return nil, fmt.Errorf("look at Kourier: %w", err)
		case setsAuthorizer(d):
			return errAuthorizes, nil
		}
		c, err := api.CoreV1().ConfigMaps(namespace).Get(ctx, kourierConfig, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			return nil, nil
		case apierrors.IsForbidden(err):
			return errMayNotLook, nil
		case err != nil:
			return nil, fmt.Errorf("look at Kourier: %w", err)
		case c.Data[authorizerKey] != "":
			return errAuthorizes, nil
		}
		return nil, nil
	}
	return errNoKourier, nil
}

// setsAuthorizer reports whether the environment of a Kourier container may configure an external authorizer.
func setsAuthorizer(d *appsv1.Deployment) bool {
	for _, c := range d.Spec.Template.Spec.Containers {
		for _, v := range c.Env {
			if v.Name == authorizerEnv && (v.Value != "" || v.ValueFrom != nil) {
				return true
			}
		}
		if len(c.EnvFrom) > 0 {
			return true // assume an authorizer, because envFrom could set its variable
		}
	}
	return false
}

// Respect sets the Guard that decides which gateways must not be bypassed. With nil, the default, all may be bypassed.
func (r *Router) Respect(g Guard) {
	r.guards.Store(&guards{calls: g, standIns: g})
	r.markDirty()
}

type guards struct{ calls, standIns Guard }

// RespectForStandIns replaces Respect when the operator allows direct calls to bypass any gateway. g then restricts only stand-ins, the
// Knative Services that run several steps in one pod. They are forbidden if g has found authorization or a mesh at the gateway. They are
// allowed if g cannot tell, because the operator has no other way to enable them.
func (r *Router) RespectForStandIns(g Guard) {
	r.guards.Store(&guards{standIns: func(class string) error {
		switch why := g(class); {
		case errors.Is(why, errAuthorizes):
			return why
		case errors.Is(why, errMeshOnTheWay):
			return errMesh
		}
		return nil
	}})
	r.markDirty()
}

// guarded asks g whether each KIngress's gateway may be bypassed. If not, the returned copy has the reason in its barred field.
func guarded(all map[string]*ingress, g Guard) map[string]*ingress {
	if g == nil {
		return all
	}
	out := make(map[string]*ingress, len(all))
	known := make(map[string]error)
	for key, in := range all {
		why, asked := known[in.class]
		if !asked {
			why = g(in.class)
			known[in.class] = why
		}
		if why != nil && in.barred == nil {
			in = &ingress{namespace: in.namespace, name: in.name, class: in.class, barred: why, standInFacts: in.standInFacts}
		}
		out[key] = in
	}
	return out
}

var errMeshOnTheWay = errors.New("the way to its ingress passes a mesh, whose rules a direct call would go around; " +
	"if that is wanted, set knativeServices: direct under dispatch in config-sidestep")

// kourierGateways are the addresses of Kourier's gateway within a cluster, with Knative and with OpenShift.
var kourierGateways = []string{"http://kourier-internal.kourier-system", "http://kourier-internal.knative-serving-ingress"}

// AndMesh returns a Guard that also forbids direct calls if behindProxy reports a service mesh proxy in front of the gateway. Our probes
// would not notice that proxy, because they go straight to the step's pods.
func (g Guard) AndMesh(behindProxy func(url string) bool) Guard {
	return func(class string) error {
		why := g(class)
		if why == nil && slices.ContainsFunc(kourierGateways, behindProxy) {
			return errMeshOnTheWay
		}
		return why
	}
}

// AskGuardAgain tells a Router that its Guard's answers may have changed.
func (r *Router) AskGuardAgain() { r.markDirty() }
