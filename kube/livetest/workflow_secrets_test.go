package livetest

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/secrets"
)

func TestAWorkflowHasTheSecretsThatItsNamespaceGrants(t *testing.T) {
	w := begin(t)
	w.roles()
	named := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: w.namespace, Name: name} }
	create := func(o client.Object) {
		t.Helper()
		if err := w.client.Create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
	allow := func(name string, rules ...rbacv1.PolicyRule) {
		create(&rbacv1.Role{ObjectMeta: named(name), Rules: rules})
		create(&rbacv1.RoleBinding{
			ObjectMeta: named(name), RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: name},
			Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: system, Name: "sidestep-dispatcher"}},
		})
	}
	allow("installation", // the test's namespace doubles as the system namespace
		rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"configmaps", "secrets"}, Verbs: []string{"list", "watch"}},
		rbacv1.PolicyRule{APIGroups: []string{"", "coordination.k8s.io"}, Resources: []string{"configmaps", "pods", "leases"}, Verbs: []string{"*"}})
	allow("grant", rbacv1.PolicyRule{
		APIGroups: []string{""}, Resources: []string{"secrets"}, ResourceNames: []string{"granted", "unlabelled"}, Verbs: []string{"get"},
	})
	s := newShop(t)
	for name, label := range map[string]string{"granted": "true", "unlabelled": "", "unbound": "true"} {
		secret := &corev1.Secret{ObjectMeta: named(name), StringData: map[string]string{"token": "hush-4711"}}
		secret.Labels = map[string]string{secrets.WorkflowLabel: label}
		create(secret)
		w.workflow(name, definition("", "use: {secrets: ["+name+"]}\ndo:\n- a:\n    try:\n"+
			"    - b: {call: http, with: {method: get, endpoint: {uri: '"+s.url+"/login', authentication: {bearer: {use: "+name+"}}}}}\n"+
			"    - c: {wait: PT1.1S, then: b}\n"+
			"    catch: {do: [d: {"+s.post("/"+name, "$error.detail")+"}]}"))
	}
	w.conf = w.as("sidestep-dispatcher")
	d := w.dispatcher("d-1", "127.0.0.1")
	for _, name := range []string{"granted", "unlabelled", "unbound"} {
		w.workflowSays(name, "")
		d.expect(name, "{}", "202")
	}
	s.await(t, `/unlabelled "the secret unlabelled is not granted: give the Secret`, 1)
	s.await(t, `/unbound "the secret unbound is not granted: bind the ServiceAccount`, 1)
	s.await(t, "/login", 2) // the run was persisted between the two logins
	s.mu.Lock()
	token := s.tokens["/login"]
	s.mu.Unlock()
	if early := s.requests("/granted"); token != "Bearer hush-4711" || len(early) > 0 {
		t.Fatalf("the server has got %q, and the run has failed with %q", token, strings.Join(early, ", "))
	}

	if err := w.client.Delete(t.Context(), &rbacv1.RoleBinding{ObjectMeta: named("grant")}); err != nil {
		t.Fatal(err)
	}
	s.await(t, `/granted "the secret granted is not granted: bind the ServiceAccount`, 1)
}
