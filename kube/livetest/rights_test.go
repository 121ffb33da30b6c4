package livetest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	"knative.dev/eventing/pkg/auth"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Reading Pods needs a separate, optional role. Token reviews and access reviews do not.
func TestADispatcherReadsPodsWithTheirRoleAlone(t *testing.T) {
	w := begin(t)
	w.roles()
	pods := filepath.Join("..", "..", "config", "200-roles-pods.yaml")
	remove := func() {
		_ = w.client.Delete(t.Context(), &rbacv1.ClusterRoleBinding{ObjectMeta: metav1.ObjectMeta{Name: "sidestep-dispatcher-pods"}})
		_ = w.client.Delete(t.Context(), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "sidestep-dispatcher-pods"}})
	}
	remove()
	api, err := kubernetes.NewForConfig(w.as("sidestep-dispatcher"))
	if err != nil {
		t.Fatal(err)
	}
	may := func(want bool, a authorizationv1.ResourceAttributes) func() error {
		return func() error {
			review, err := api.AuthorizationV1().SelfSubjectAccessReviews().Create(t.Context(), &authorizationv1.SelfSubjectAccessReview{
				Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &a},
			}, metav1.CreateOptions{})
			if err == nil && review.Status.Allowed != want {
				err = fmt.Errorf("allowed is %v", review.Status.Allowed)
			}
			return err
		}
	}
	watch := authorizationv1.ResourceAttributes{Verb: "watch", Resource: "pods"}
	await.For(t, "Pods not to be read", may(false, watch))
	await.For(t, "tokens to be looked at", may(true, authorizationv1.ResourceAttributes{
		Verb: "create", Group: "authentication.k8s.io", Resource: "tokenreviews",
	}))
	await.For(t, "rights to be looked at", may(true, authorizationv1.ResourceAttributes{
		Verb: "create", Group: "authorization.k8s.io", Resource: "subjectaccessreviews",
	}))
	apply(t, t.Context(), w.client, pods)
	defer remove()
	await.For(t, "Pods to be read", may(true, watch))
}

// A dispatcher may create tokens only for Subscriptions, Triggers and workflows, and never for the API server's audience.
func TestADispatcherMakesTokensForOIDCAlone(t *testing.T) {
	w := begin(t)
	w.roles()
	apply(t, t.Context(), w.client, filepath.Join("..", "..", "config", "200-roles-oidc.yaml"))
	api, err := kubernetes.NewForConfig(w.as("sidestep-dispatcher"))
	if err != nil {
		t.Fatal(err)
	}
	// made waits until a token request is refused with the given reason. If the reason is "", it waits for success instead.
	made := func(account, refused string, audiences ...string) {
		t.Helper()
		err := w.client.Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: account}})
		if client.IgnoreAlreadyExists(err) != nil {
			t.Fatal(err)
		}
		await.For(t, fmt.Sprintf("a token of %s for %q", account, audiences), func() error {
			_, err := api.CoreV1().ServiceAccounts(w.namespace).CreateToken(t.Context(), account,
				&authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: audiences}}, metav1.CreateOptions{})
			if refused == "" {
				return err
			}
			if err == nil || !strings.Contains(err.Error(), refused) {
				return fmt.Errorf("the error is %w, want %q", err, refused)
			}
			return nil
		})
	}
	accountOf := func(group, kind string, nameLength int) string {
		return auth.GetOIDCServiceAccountNameForResource(
			schema.GroupVersionKind{Group: group, Kind: kind}, metav1.ObjectMeta{Name: strings.Repeat("n", nameLength)})
	}
	const channel = "messaging.sidestep.dev/sidestepchannel/n/c"
	for _, account := range []string{"default", "payments", strings.Repeat("x", 63), accountOf("sources.knative.dev", "PingSource", 5)} {
		made(account, "only of the OIDC accounts of Subscriptions, Triggers and workflows", channel)
	}
	for length := 1; length <= 33; length++ { // all longer names produce account names of the same form
		made(accountOf("messaging.knative.dev", "Subscription", length), "", channel)
		made(accountOf("eventing.knative.dev", "Trigger", length), "", channel)
		made(accountOf(v1alpha1.Group, v1alpha1.WorkflowKind, length), "", channel)
	}
	account := accountOf("eventing.knative.dev", "Trigger", 5)
	made(account, "not the API server")
	made(account, "not the API server", "https://kubernetes.default.svc.cluster.local")
	made(account, "for one audience", channel, "https://kubernetes.default.svc.cluster.local")
}

// Admission policies must have no parameters. After a reinstall, the API server would use stale parameters until it restarts.
func TestNoAdmissionPolicyHasParameters(t *testing.T) {
	_, c := api(t)
	var ours admissionregistrationv1.ValidatingAdmissionPolicyList
	if err := c.List(t.Context(), &ours, client.MatchingLabels{"app.kubernetes.io/name": "sidestep"}); err != nil || len(ours.Items) == 0 {
		t.Fatalf("%d policies: %v", len(ours.Items), err)
	}
	for i := range ours.Items {
		if p := &ours.Items[i]; p.Spec.ParamKind != nil {
			t.Errorf("policy %s has the paramKind %s", p.Name, p.Spec.ParamKind.Kind)
		}
	}
}

// A user who may get a namespace's channels can view its events, by sending a token over loopback.
func TestEventsAreShownByTheRightsOfWhoAsks(t *testing.T) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	api, err := kubernetes.NewForConfig(w.conf)
	if err != nil {
		t.Fatal(err)
	}
	token := func(name string) string {
		account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name}}
		if err := w.client.Create(t.Context(), account); err != nil {
			t.Fatal(err)
		}
		request, err := api.CoreV1().ServiceAccounts(w.namespace).CreateToken(t.Context(), name, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return request.Status.Token
	}
	reader, other := token("reader"), token("other")
	here := metav1.ObjectMeta{Namespace: w.namespace, Name: "reader"}
	for _, o := range []client.Object{
		&rbacv1.Role{ObjectMeta: here, Rules: []rbacv1.PolicyRule{
			{APIGroups: []string{v1alpha1.GroupVersion.Group}, Resources: []string{"sidestepchannels"}, Verbs: []string{"get"}},
		}},
		&rbacv1.RoleBinding{
			ObjectMeta: here, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: "reader"},
			Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: w.namespace, Name: "reader"}},
		},
	} {
		if err := w.client.Create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	ask := func(token, namespace string, want int) func() error {
		return func() error {
			url := "http://" + net.JoinHostPort("127.0.0.1", w.admin) + "/debug/dead-letters?namespace=" + namespace
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
			if err != nil {
				return err
			}
			if token != "" {
				r.Header.Set("Authorization", "Bearer "+token)
			}
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			if err == nil && resp.StatusCode != want {
				err = fmt.Errorf("answered %d %s, want %d", resp.StatusCode, text, want)
			}
			return err
		}
	}
	await.For(t, "who may read the channels to be let in", ask(reader, w.namespace, http.StatusOK))
	for name, asked := range map[string]func() error{
		"another namespace":   ask(reader, "default", http.StatusForbidden),
		"all namespaces":      ask(reader, "", http.StatusForbidden),
		"without the right":   ask(other, w.namespace, http.StatusForbidden),
		"without a token":     ask("", w.namespace, http.StatusUnauthorized),
		"with a forged token": ask(reader[:len(reader)-8]+"AAAAAAAA", w.namespace, http.StatusUnauthorized),
	} {
		if err := asked(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
