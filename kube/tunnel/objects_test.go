package tunnel

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
)

func TestAFlowIsReadFromTheClusterWithTheUsersRights(t *testing.T) {
	t.Parallel()
	const flows, messaging, eventing = "/apis/flows.knative.dev/v1", "/apis/messaging.knative.dev/v1", "/apis/eventing.knative.dev/v1"
	answers := map[string]string{
		flows + "/namespaces/shop/sequences/orders": `{"apiVersion":"flows.knative.dev/v1","kind":"Sequence","metadata":{"name":"orders","namespace":"shop"},
"spec":{"steps":[{"ref":{"apiVersion":"v1","kind":"Service","name":"price"}}],"reply":{"ref":{"apiVersion":"eventing.knative.dev/v1","kind":"Broker","name":"hub"}}}}`,
		"/api/v1/namespaces/shop/services/price":  `{"apiVersion":"v1","kind":"Service","metadata":{"name":"price","namespace":"shop","annotations":{"sidestep.dev/rate":"5"}}}`,
		eventing + "/namespaces/shop/brokers/hub": `{"apiVersion":"eventing.knative.dev/v1","kind":"Broker","metadata":{"name":"hub","namespace":"shop"}}`,
		eventing + "/namespaces/shop/triggers":    `{"items":[{"metadata":{"name":"bill","namespace":"shop"},"spec":{"broker":"hub"}},{"metadata":{"name":"x"},"spec":{"broker":"y"}}]}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, known := answers[r.URL.Path]
		switch {
		case r.Header.Get("Authorization") != "Bearer users-own":
			t.Errorf("%s is asked for by nobody", r.URL.Path)
		case strings.HasPrefix(r.URL.Path, messaging+"/namespaces/bank"):
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, `{"kind":"Status","message":"you may not"}`)
		case !known:
			http.NotFound(w, r) // the response for an API group that is not installed
		default:
			io.WriteString(w, answer)
		}
	}))
	t.Cleanup(server.Close)
	c, err := newCluster(&rest.Config{Host: server.URL, BearerToken: "users-own"})
	if err != nil {
		t.Fatal(err)
	}
	objects, missing := capture.Flow(t.Context(), c.objects, []string{"shop/orders-kn-sequence-0"})
	var got []string
	for _, o := range objects {
		meta, _ := o["metadata"].(map[string]any)
		got = append(got, o["kind"].(string)+" "+meta["name"].(string))
	}
	if want := "Sequence orders, Broker hub, Trigger bill, Service price"; strings.Join(got, ", ") != want || len(missing) != 0 {
		t.Errorf("got %s, missing %q; want %s", strings.Join(got, ", "), missing, want)
	}
	if _, missing := capture.Flow(t.Context(), c.objects, []string{"bank/safe"}); len(missing) != 1 || !strings.Contains(missing[0], "there is none any more") {
		t.Errorf("of a channel that is gone it says %q", missing)
	}
	if _, err := c.objects(t.Context(), capture.Resource{APIVersion: "messaging.knative.dev/v1", Plural: "channels"}, "bank", ""); err == nil || err.Error() != "you may not" {
		t.Errorf("refused: %v", err)
	}
}
