package livetest

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

const (
	emptyFlow = `{apiVersion: flows.knative.dev/v1, kind: %s, metadata: {name: %s}, spec: {channelTemplate: {apiVersion: x/v1, kind: %s}}}`
	kindEdit  = `{"metadata": {"annotations": {"` + v1alpha1.AllowChannelChangeAnnotation + `": %s}}, "spec": {"channelTemplate": {"kind": %q}}}`
)

// serves waits until the admin server of the dispatcher at 127.0.0.1 has, or does not have, a text in its answer.
func (w *world) serves(path, text string, has bool) {
	w.t.Helper()
	account := w.createYAML(`{apiVersion: v1, kind: ServiceAccount, metadata: {generateName: viewer-}}`).GetName()
	w.createYAML(`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: %[1]s},
		subjects: [{kind: ServiceAccount, name: %[1]s}], roleRef: {kind: ClusterRole, name: cluster-admin}}`, account)
	token := new(authenticationv1.TokenRequest)
	viewer := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: account}}
	if err := w.client.SubResource("token").Create(w.t.Context(), viewer, token); err != nil {
		w.t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodGet, "http://127.0.0.1:"+w.admin+path, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	req.URL.RawQuery += "&namespace=" + w.namespace
	req.Header.Set("Authorization", "Bearer "+token.Status.Token)
	await.For(w.t, fmt.Sprintf("%s in %s to be %t", text, path, has), func() error {
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if res.StatusCode != http.StatusOK || strings.Contains(string(body), text) != has {
			return fmt.Errorf("%s: %.2000s", res.Status, body)
		}
		return err
	})
}

func TestOnlyAChangeToOrFromOurChannelIsRefused(t *testing.T) {
	w := begin(t)
	apply(t, t.Context(), w.client, filepath.Join("..", "..", "config", "300-channel-changes.yaml"))
	for _, kind := range []string{"Sequence", "Parallel"} {
		lower := strings.ToLower(kind)
		apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources", lower+".yaml"))
		for i, tc := range []struct{ from, to, override, rest string }{
			{"InMemoryChannel", v1alpha1.Kind, `null`, " | kubectl apply -f -"},
			{v1alpha1.Kind, "InMemoryChannel", `null`, " --to InMemoryChannel | kubectl apply -f -"},
			{"KafkaChannel", v1alpha1.Kind, `"false"`, " | kubectl apply -f -"},
			{v1alpha1.Kind, "InMemoryChannel", `"true"`, ""},
			{v1alpha1.Kind, v1alpha1.Kind, `"false"`, ""},
			{"InMemoryChannel", "KafkaChannel", `null`, ""},
		} {
			flow := w.createYAML(emptyFlow, kind, fmt.Sprint("f", i), tc.from)
			await.For(t, fmt.Sprint(kind, tc), func() error { // a new policy takes effect after a moment
				err := w.client.Patch(t.Context(), flow, mergePatch(kindEdit, tc.override, tc.to), client.DryRunAll)
				if tc.rest == "" {
					return err
				}
				if want := fmt.Sprintf("sidestep -n %s adopt %s/f%d%s", w.namespace, lower, i, tc.rest); !strings.Contains(fmt.Sprint(err), want) {
					return fmt.Errorf("got %v, want %s", err, want)
				}
				return nil
			})
		}
	}
}

func TestAnEditedKindOfChannelIsShown(t *testing.T) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	apply(t, t.Context(), w.client, filepath.Join(knative(t), "config/core/resources/sequence.yaml"))
	const name = "s-kn-sequence-0"
	flow := w.createYAML(emptyFlow, "Sequence", "s", v1alpha1.Kind)
	// The garbage collector leaves this Service alone, because it does not know the owner's kind.
	service := w.createYAML(`{apiVersion: v1, kind: Service, spec: {type: ExternalName, externalName: other.example}, metadata: {name: %[1]s-kn-channel,
		ownerReferences: [{apiVersion: other.example/v1, kind: OtherChannel, name: %[1]s, uid: u, controller: true}]}}`, name)
	w.createYAML(`{apiVersion: %s, kind: SidestepChannel, spec: {}, metadata: {name: %s,
		ownerReferences: [{apiVersion: flows.knative.dev/v1, kind: Sequence, name: s, uid: %q, controller: true}]}}`, v1alpha1.GroupVersion, name, flow.GetUID())
	await.For(t, "the dispatcher", w.condition(name, v1alpha1.ConditionDispatchersReady, corev1.ConditionTrue, ""))
	if a := w.get(name).Status.Address; a != nil {
		t.Errorf("the address of another channel is published: %s", a.URL)
	}
	w.serves(adminapi.FlowsPath, "OtherChannel "+name+", so events are being lost", true)
	w.serves("/metrics", fmt.Sprintf(`sidestep_channel_not_ready{channel=%q,namespace=%q,reason="AddressTaken"} 1`, name, w.namespace), true)

	if err := w.client.Patch(t.Context(), flow, mergePatch(kindEdit, `"true"`, "OtherChannel")); err != nil {
		t.Fatal(err)
	}
	w.annotate(w.get(name), "reconcile", "now")
	w.serves(adminapi.FlowsPath, "left over from an edit", true)

	if err := w.client.Delete(t.Context(), service); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the address", w.condition(name, v1alpha1.ConditionAddressable, corev1.ConditionTrue, ""))
	w.serves(adminapi.FlowsPath, "Sequence s was edited to use OtherChannel", true)
}

func TestChannelsWithoutALogAndRefusedEditsAreShown(t *testing.T) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	w.stop()
	w.make("c", v1alpha1.SidestepChannelSpec{})
	w.serves(adminapi.FlowsPath, "not set up yet", true)
	w.serves(adminapi.FlowsPath+"?channel="+w.namespace+"/other", "notReady", false)
	w.controller()
	w.serves(adminapi.FlowsPath, "notReady", false)

	valid := definition("", "do:\n- a: {set: {x: 1}}")
	w.workflow("order", valid)
	w.workflowSays("order", "")
	w.workflow("order", definition("", "do:\n- a: {set: {x: 1}, then: nowhere}"))
	w.serves(adminapi.FlowsPath, `"editRefused":"SidestepWorkflow order: `, true)
	w.serves("/metrics", fmt.Sprintf(`sidestep_edit_refused{channel="order",namespace=%q} 1`, w.namespace), true)
	w.workflow("order", valid)
	w.serves(adminapi.FlowsPath, "editRefused", false)

	w.configMap("config-sidestep", map[string]string{"backend": "none"})
	w.serves(adminapi.FlowsPath, `"editRefused":"config-sidestep`, true)
}
