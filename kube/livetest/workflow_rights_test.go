package livetest

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// person returns a client for a user with the given ClusterRoles in the test's namespace.
func (w *world) person(name string, roles ...string) client.Client {
	w.t.Helper()
	apply(w.t, w.t.Context(), w.client, filepath.Join("..", "..", "config", "200-roles-knative.yaml"))
	for _, role := range roles {
		if err := w.client.Create(w.t.Context(), &rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name + "-" + role},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role},
			Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: "User", Name: name}},
		}); err != nil {
			w.t.Fatal(err)
		}
	}
	conf := rest.CopyConfig(w.conf)
	conf.Impersonate = rest.ImpersonationConfig{UserName: name, Groups: []string{"system:authenticated"}}
	c, err := client.New(conf, client.Options{Scheme: scheme(w.t)})
	if err != nil {
		w.t.Fatal(err)
	}
	return c
}

// beginWithRoles is like begin, but limits the controller to the roles in config/. As an exception, the controller may read
// ConfigMaps, Pods and Secrets in every namespace, not just in the system namespace.
func beginWithRoles(t *testing.T) *world {
	t.Helper()
	return beginWith(t, func(w *world) reconcile.Servers {
		w.roles()
		w.rights = w.namespace
		named := metav1.ObjectMeta{Name: w.namespace}
		for _, o := range []client.Object{
			&rbacv1.ClusterRole{ObjectMeta: named, Rules: []rbacv1.PolicyRule{
				{APIGroups: []string{""}, Resources: []string{"configmaps", "pods", "secrets"}, Verbs: []string{"get", "list", "watch"}},
			}},
			&rbacv1.ClusterRoleBinding{
				ObjectMeta: named, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: named.Name},
				Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: "Group", Name: w.rights}},
			},
		} {
			if err := w.client.Create(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = w.client.Delete(context.Background(), o) })
		}
		return w.servers
	})
}

func TestToWriteAWorkflowIsARightOfItsOwn(t *testing.T) {
	w := beginWithRoles(t)
	w.dispatcher("d-1", "127.0.0.1")
	author := w.person("author", "sidestep-workflow-author")
	admin := w.person("admin", "admin", "edit", "sidestep-edit", "sidestep-view")
	order := &v1alpha1.SidestepWorkflow{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "order"}}
	order.Spec.Definition = definition("", "do: [a: {set: {a: 1}}]")
	await.For(t, "the author's right", func() error { return author.Create(t.Context(), order.DeepCopy()) })
	w.workflowSays("order", "")
	c := w.get("order")
	w.make("plain", v1alpha1.SidestepChannelSpec{})
	patch := func(o client.Object, text string) error {
		return admin.Patch(t.Context(), o.DeepCopyObject().(client.Object), client.RawPatch(types.MergePatchType, []byte(text)))
	}
	await.For(t, "an admin to pause it", func() error { return patch(c, `{"metadata": {"annotations": {"sidestep.dev/paused": "true"}}}`) })
	if err := admin.Get(t.Context(), client.ObjectKeyFromObject(order), order); err != nil {
		t.Errorf("an admin may not look: %v", err)
	}
	const noRight, notByHand = `resource "sidestepworkflows"`, "is written by Sidestep's controller alone"
	copied := &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "copy"}, Spec: c.Spec}
	for name, try := range map[string]struct {
		err  error
		want string
	}{
		"make one":               {admin.Create(t.Context(), &v1alpha1.SidestepWorkflow{ObjectMeta: copied.ObjectMeta, Spec: order.Spec}), noRight},
		"edit one":               {patch(order, `{"spec": {"definition": "x"}}`), noRight},
		"copy its channel":       {admin.Create(t.Context(), copied.DeepCopy()), notByHand},
		"turn a channel into it": {patch(w.get("plain"), `{"spec": {"workflow": {"definition": "{}", "subscriber": {"uid": "u"}}}}`), notByHand},
		"allow a host":           {patch(c, `{"spec": {"workflow": {"hosts": ["example.com"]}}}`), notByHand},
		"take the workflow out":  {patch(c, `{"spec": {"workflow": null}}`), notByHand},
		"change a setting":       {patch(c, `{"spec": {"answers": true}}`), notByHand},
		"take it from its owner": {patch(c, `{"metadata": {"ownerReferences": null}}`), "only by who may update sidestepworkflows"},
	} {
		if try.err == nil || !strings.Contains(try.err.Error(), try.want) {
			t.Errorf("an admin tries to %s: %v, want %q", name, try.err, try.want)
		}
	}
}

// policy creates an EventPolicy that selects objects of any kind by label, with the status that Knative would set.
func (w *world) policy(app, from string) {
	w.t.Helper()
	p := &eventingv1alpha1.EventPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: app}}
	p.Spec.To = []eventingv1alpha1.EventPolicySpecTo{{Selector: &eventingv1alpha1.EventPolicySelector{
		LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}},
	}}}
	if err := client.IgnoreAlreadyExists(w.client.Create(w.t.Context(), p.DeepCopy())); err != nil {
		w.t.Fatal(err)
	}
	was := p.DeepCopy()
	p.Status.From, p.Status.Conditions = []string{from}, duckv1.Conditions{{Type: apis.ConditionReady, Status: "True"}}
	if err := w.client.Status().Patch(w.t.Context(), p, client.MergeFrom(was)); err != nil {
		w.t.Fatal(err)
	}
}

// The test starts runs by schedule and not by posting, because the ingress cannot verify the test API server's tokens.
func TestAWorkflowShowsItsTokenToTargetsAloneAndHasEventPolicies(t *testing.T) {
	w := beginWithRoles(t)
	w.configMap(watch.FeaturesName, map[string]string{"authentication-oidc": "enabled"})
	w.dispatcher("d-1", "127.0.0.1")
	s := newShop(t)
	news := w.broker("news")
	w.policy("hears", "system:serviceaccount:other:sender")
	w.workflow("hears", definition("sidestep.dev/broker: news", "schedule: {on: {any: []}}\ndo: [a: {"+s.post("/heard", "1")+"}]"))
	hears := w.workflowSays("hears", "")
	if want := "messaging.sidestep.dev/sidestepworkflow/" + w.namespace + "/hears"; *hears.Status.Address.Audience != want || len(hears.Status.Policies) != 1 {
		t.Errorf("got %+v, want the audience %s and a policy", hears.Status, want)
	}
	w.workflow("ticks", definition("sidestep.dev/broker: news, sidestep.dev/targets: {t: {uri: '"+s.url+"/target', audience: shop}}",
		"schedule: {every: PT1S}\ndo:\n- a: {call: event, with: {target: t, event: {type: t}}}\n- b: {"+s.post("/plain", "1")+"}\n"+
			"- c: {emit: {event: {with: {type: t}}}}"))
	account := *w.workflowSays("ticks", "").Status.Auth.ServiceAccountName
	s.await(t, "/heard", 1) // the workflow's policy does not block events that it subscribed to

	s.mu.Lock()
	token, plain := s.tokens["/target"], s.tokens["/plain"]
	s.mu.Unlock()
	var claims struct {
		Sub string
		Aud []string
	}
	if parts := strings.Split(token, "."); len(parts) == 3 {
		text, _ := base64.RawURLEncoding.DecodeString(parts[1])
		_ = json.Unmarshal(text, &claims) // on error, the claims stay empty and the check below fails
	}
	if got, want := fmt.Sprint(claims), "{system:serviceaccount:"+w.namespace+":"+account+" [shop]}"; got != want || plain != "" {
		t.Errorf("the target got a token with %s, want %s; a plain call got %d bytes of one", got, want, len(plain))
	}

	// Policies also apply to flow calls and emitted events, although these bypass the ingress.
	w.policy("news", "system:serviceaccount:other:sender")
	label := client.RawPatch(types.MergePatchType, []byte(`{"metadata": {"labels": {"app": "news"}}}`))
	if err := w.client.Patch(t.Context(), news, label); err != nil {
		t.Fatal(err)
	}
	tries := func(name, task string) string {
		return "- " + name + ": {try: [it: {" + task + "}], catch: {do: [tell: {" + s.post("/"+name, "$error.detail") + "}]}}\n"
	}
	w.workflow("ticks", definition("sidestep.dev/broker: news", "schedule: {every: PT1S}\ndo:\n"+
		tries("run", "run: {workflow: {namespace: elsewhere, name: hears, version: '1'}, await: false}")+
		tries("emit", "emit: {event: {with: {type: t}}}")+"- end: {"+s.post("/end", "1")+"}"))
	s.await(t, `/run "the workflow may not send to SidestepWorkflow hears`, 1)
	s.await(t, `/emit "the workflow may not send to Broker news`, 1)
	w.policy("hears", claims.Sub)
	w.policy("news", claims.Sub)
	await.For(t, "a run that is admitted by both", func() error {
		all := s.requests("")
		all = slices.DeleteFunc(all, func(r string) bool { return strings.HasPrefix(r, "/heard") })
		if last := all[len(all)-2:]; !slices.Equal(last, []string{"/end 1", "/end 1"}) {
			return fmt.Errorf("the last calls are %q", last)
		}
		return nil
	})
}
