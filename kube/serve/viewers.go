package serve

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// reviewTimeout limits the token review and access review calls to the API server.
const reviewTimeout = 10 * time.Second

// viewers controls access to events on the admin server. To view a channel's events, a user has to do two things:
//
//   - Connect through the pod's loopback interface, which requires permission to port-forward. This keeps out metrics scrapers,
//     which connect to the pod's IP address.
//   - Present a token whose user may get SidestepChannels in the namespace.
//
// To act on the events, a user must also be allowed to update the channels.
type viewers struct {
	api            kubernetes.Interface
	namespace, pod string // this dispatcher's namespace and pod name
}

// admit implements replica.Life.Guard. It reports whether the request's user may view the namespace's events.
func (v *viewers) admit(w http.ResponseWriter, r *http.Request, namespace string) bool {
	return v.admitTo("get", "view", w, r, namespace)
}

// admitActors implements replica.Life.Actors. It reports whether the request's user may act on the namespace's events.
func (v *viewers) admitActors(w http.ResponseWriter, r *http.Request, namespace string) bool {
	return v.admitTo("update", "edit", w, r, namespace)
}

// admitTo reports whether the request's user may apply an RBAC verb to the channels of a namespace. If not, it writes an error
// response. role is the ClusterRole that this response suggests.
func (v *viewers) admitTo(verb, role string, w http.ResponseWriter, r *http.Request, namespace string) bool {
	if !overLoopback(r) {
		http.Error(w, "what events say is not shown at this address. "+v.instructions(r), http.StatusForbidden)
		return false
	}
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok || token == "" {
		w.Header().Set("WWW-Authenticate", "Bearer")
		http.Error(w, "there is no token. "+v.instructions(r), http.StatusUnauthorized)
		return false
	}
	ctx, cancel := context.WithTimeout(r.Context(), reviewTimeout)
	defer cancel()
	user, err := v.userOf(ctx, token)
	if err == nil && user == nil {
		w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token"`)
		http.Error(w, "the API server does not know the token, or it has expired. "+v.instructions(r), http.StatusUnauthorized)
		return false
	}
	allowed := false
	if err == nil {
		allowed, err = v.may(ctx, user, verb, namespace)
	}
	switch {
	case err != nil:
		http.Error(w, "the API server cannot be asked who you are and what you may see; try again: "+err.Error(), http.StatusServiceUnavailable)
	case !allowed && namespace == "":
		http.Error(w, fmt.Sprintf("%s may not %s sidestepchannels in all namespaces: ask for one, with ?namespace=NAME or -n NAME", user.Username, verb),
			http.StatusForbidden)
	case !allowed:
		http.Error(w, fmt.Sprintf("%s may not %s sidestepchannels in namespace %q: the ClusterRole %s, bound there, allows it",
			user.Username, verb, namespace, role), http.StatusForbidden)
	}
	return err == nil && allowed
}

// instructions returns the text that tells a rejected user how to get access.
func (v *viewers) instructions(r *http.Request) string {
	port := "9090"
	if at, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		if _, p, err := net.SplitHostPort(at.String()); err == nil {
			port = p
		}
	}
	return fmt.Sprintf(`Run
  kubectl -n %s port-forward pod/%s %s
and ask with a token of somebody who may get sidestepchannels in a namespace:
  curl -H "Authorization: Bearer $TOKEN" "http://127.0.0.1:%s%s?namespace=NAMESPACE"
"kubectl -n NAMESPACE create token SERVICEACCOUNT" makes one.`, v.namespace, v.pod, port, port, r.URL.Path)
}

// overLoopback reports whether a request came from within the pod, as kubectl's port-forward does.
func overLoopback(r *http.Request) bool {
	at, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && isLoopback(at.String()) && isLoopback(r.RemoteAddr)
}

func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// userOf returns the user that a token belongs to, or nil if the token is invalid.
func (v *viewers) userOf(ctx context.Context, token string) (*authenticationv1.UserInfo, error) {
	review, err := v.api.AuthenticationV1().TokenReviews().Create(ctx, &authenticationv1.TokenReview{
		Spec: authenticationv1.TokenReviewSpec{Token: token},
	}, metav1.CreateOptions{})
	if err != nil || !review.Status.Authenticated {
		return nil, err
	}
	return &review.Status.User, nil
}

// may reports whether a user may apply a verb to all channels in a namespace. An empty namespace means all namespaces.
func (v *viewers) may(ctx context.Context, user *authenticationv1.UserInfo, verb, namespace string) (bool, error) {
	extra := make(map[string]authorizationv1.ExtraValue, len(user.Extra))
	for name, values := range user.Extra {
		extra[name] = authorizationv1.ExtraValue(values)
	}
	review, err := v.api.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			User: user.Username, Groups: user.Groups, UID: user.UID, Extra: extra,
			ResourceAttributes: &authorizationv1.ResourceAttributes{
				Verb: verb, Group: v1alpha1.GroupVersion.Group, Resource: "sidestepchannels", Namespace: namespace,
			},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return false, err
	}
	return review.Status.Allowed, nil
}
