package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/reconcile"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

// serveInstallation points KUBECONFIG at a fake API server, which has an installation with the given backend.
func serveInstallation(t *testing.T, spec backends.Spec) {
	const in = "/api/v1/namespaces/knative-eventing/"
	state := new(corev1.ConfigMap)
	_, err := (&clusterbackends.State{Backends: map[string]backends.Spec{spec.ID(): spec}}).Write(state)
	must(t, err)
	objects := map[string]any{
		"/api": metav1.APIVersions{Versions: []string{"v1"}}, "/apis": metav1.APIGroupList{},
		"/api/v1": metav1.APIResourceList{APIResources: []metav1.APIResource{
			{Name: "secrets", Kind: "Secret", Namespaced: true}, {Name: "configmaps", Kind: "ConfigMap", Namespaced: true},
		}},
		in + "configmaps/" + clusterbackends.StateName: state,
		in + "secrets/" + reconcile.SigningSecret:      corev1.Secret{Data: map[string][]byte{reconcile.SigningKey: []byte(strings.Repeat("A", 43))}},
		in + "secrets/" + spec.NATS.Secret:             corev1.Secret{Data: map[string][]byte{"token": []byte("t")}},
	}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(objects[r.URL.Path])
	}))
	t.Cleanup(api.Close)
	t.Setenv("KUBECONFIG", filepath.Join(t.TempDir(), "config"))
	must(t, os.WriteFile(os.Getenv("KUBECONFIG"), fmt.Appendf(nil,
		"current-context: c\ncontexts: [{name: c, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: %q}}]", api.URL), 0o600))
}

func TestDowngrade_ConvertsTheStreamsAndKeepsTheirEvents(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a NATS cluster")
	}
	cluster, ctx := brokertest.StartCluster(t), t.Context()
	spec := backends.Spec{Kind: manifest.BackendNATS, NATS: manifest.NATS{URL: cluster.URL(), Replicas: 3, Streams: 1, Secret: "login"}}
	serveInstallation(t, spec)
	var b backend.Backend
	await.For(t, "the cluster", func() (err error) { b, err = backends.NATS(ctx, &spec.NATS, nil); return err })
	defer b.Close(ctx)
	await.For(t, "a log", func() error {
		_, err := b.EnsureLog(ctx, backend.Log{Name: "shop/orders", Groups: &backend.Groups{{Name: "g"}}})
		return err
	})
	await.For(t, "an event", func() error { return b.Publish(ctx, "shop/orders", &backend.Record{}) })
	js := cluster.Connect(t)
	awaitEventIn := func(want jetstream.RetentionPolicy) {
		await.For(t, "the event in a stream with "+want.String()+" retention", func() bool {
			lag, _ := b.Lag(ctx, "shop/orders", "g")
			stream, err := js.Stream(ctx, "sidestep-00")
			return err == nil && stream.CachedInfo().Config.Retention == want && lag.Records > 0
		})
	}
	awaitEventIn(jetstream.LimitsPolicy)
	var out strings.Builder
	if run(ctx, []string{"downgrade", "--secrets", t.TempDir()}, &out, t.Output()) != exitOK || !strings.Contains(out.String(), "within an hour") {
		t.Fatalf("downgrade has failed, and printed %q", &out)
	}
	awaitEventIn(jetstream.InterestPolicy)
}
