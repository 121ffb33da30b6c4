package manifest_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// captured is a flow captured on a cluster. None of its steps has a local address.
const captured = `apiVersion: sidestep.dev/v1alpha1
kind: Capture
event: {attributes: {id: "1"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: orders, namespace: shop}
spec:
  steps:
  - ref: {apiVersion: v1, kind: Service, name: price}
  - uri: http://print.shop.svc.cluster.local/v1
  - ref: {apiVersion: sinks.example.com/v1, kind: Sink, name: archive}
  - uri: https://hooks.example.com/paid
---
apiVersion: v1
kind: Service
metadata: {name: price, namespace: shop, annotations: {sidestep.dev/address: ""}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data: {backend: kafka, kafka: "brokers: [broker.example.com:9092]"}
`

// stepsOf returns the addresses of the steps in set.
func stepsOf(t *testing.T, set *manifest.Set) string {
	t.Helper()
	table, _, err := set.Table(manifest.TableOptions{UID: uid})
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, c := range table.Channels {
		for _, s := range c.Subscriptions {
			all = append(all, s.Subscriber.URL)
		}
	}
	return strings.Join(all, " ")
}

func TestStepsOfACaptureAreWhereTheFilesSayOrElseOnACluster(t *testing.T) {
	t.Parallel()
	set, err := manifest.LoadCapture("capture.yaml", []byte(captured), nil)
	if err != nil {
		t.Fatal(err)
	}
	want := "http://price.shop.svc.cluster.local http://print.shop.svc.cluster.local/v1 " +
		"http://archive.shop.svc.cluster.local https://hooks.example.com/paid"
	if got := stepsOf(t, set); got != want {
		t.Errorf("they are at\n%s, want\n%s", got, want)
	}
	if set.Config.Backend != manifest.BackendEmbedded {
		t.Errorf("it would run on the backend %s of the cluster", set.Config.Backend)
	}

	here := filepath.Join(t.TempDir(), "here.yaml")
	write(t, here, `apiVersion: v1
kind: Service
metadata: {name: price, namespace: shop, annotations: {sidestep.dev/address: http://127.0.0.1:9101}}
---
apiVersion: v1
kind: Service
metadata: {name: print, namespace: shop, annotations: {sidestep.dev/address: http://127.0.0.1:9102}}
`)
	if set, err = manifest.LoadCapture("capture.yaml", []byte(captured), []string{here}); err != nil {
		t.Fatal(err)
	}
	want = "http://127.0.0.1:9101 http://127.0.0.1:9102/v1 http://archive.shop.svc.cluster.local https://hooks.example.com/paid"
	if got := stepsOf(t, set); got != want {
		t.Errorf("they are at\n%s, want\n%s", got, want)
	}
}

// Loading a capture as an ordinary file reports the steps without an address, as usual.
func TestACaptureIsAFileAsAnyOther(t *testing.T) {
	t.Parallel()
	if _, err := manifest.Parse("capture.yaml", []byte(captured)); err == nil || !strings.Contains(err.Error(), "capture.yaml:10: ") {
		t.Errorf("got %v", err)
	}
	file := filepath.Join(t.TempDir(), "list.yaml")
	write(t, file, `{apiVersion: v1, kind: List, items: [{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, metadata: {name: c}},
  {apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}}]}`)
	objects, err := manifest.Objects([]string{file})
	if err != nil || len(objects) != 1 || objects[0]["kind"] != "SidestepChannel" {
		t.Errorf("its objects are %v, %v", objects, err)
	}
}
