package serve

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// reviewer returns viewers backed by a fake API server. The user "ann" may get channels in team-a, and "root" may get and update
// them everywhere. Each user's token is their name.
func reviewer(t *testing.T) *viewers {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		var answer any
		switch r.URL.Path {
		case "/apis/authentication.k8s.io/v1/tokenreviews":
			var review authenticationv1.TokenReview
			if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
				t.Error(err)
			}
			name := review.Spec.Token
			review.Status.Authenticated = name == "ann" || name == "root"
			review.Status.User = authenticationv1.UserInfo{Username: name, Groups: []string{"people"}}
			answer = &review
		case "/apis/authorization.k8s.io/v1/subjectaccessreviews":
			var review authorizationv1.SubjectAccessReview
			if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
				t.Error(err)
			}
			a := review.Spec.ResourceAttributes
			if a.Verb != "get" && a.Verb != "update" || a.Group != "messaging.sidestep.dev" || a.Resource != "sidestepchannels" || len(review.Spec.Groups) != 1 {
				t.Errorf("asked is %+v, %v", a, review.Spec.Groups)
			}
			review.Status.Allowed = review.Spec.User == "root" || review.Spec.User == "ann" && a.Namespace == "team-a" && a.Verb == "get"
			answer = &review
		default:
			http.NotFound(w, r)
			return
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	client := server.Client()
	t.Cleanup(client.CloseIdleConnections)
	api, err := kubernetes.NewForConfigAndClient(&rest.Config{Host: server.URL, ContentConfig: rest.ContentConfig{ContentType: "application/json"}}, client)
	if err != nil {
		t.Fatal(err)
	}
	return &viewers{api: api, namespace: "knative-eventing", pod: "sidestep-dispatcher-x"}
}

func TestWhatEventsSayIsForThoseWhoMayReadTheirChannels(t *testing.T) {
	v := reviewer(t)
	for _, tt := range []struct {
		at, from, token, namespace string
		status                     int
		says                       string
	}{
		{"127.0.0.1:9090", "127.0.0.1:4000", "ann", "team-a", 200, ""},
		{"[::1]:9090", "[::1]:4000", "root", "team-b", 200, ""},
		{"127.0.0.1:9090", "127.0.0.1:4000", "root", "", 200, ""},
		{"127.0.0.1:9090", "127.0.0.1:4000", "ann", "team-b", 403, `ann may not get sidestepchannels in namespace "team-b"`},
		{"127.0.0.1:9090", "127.0.0.1:4000", "ann", "", 403, "?namespace=NAME"},
		{"127.0.0.1:9090", "127.0.0.1:4000", "", "team-a", 401, "there is no token"},
		{"127.0.0.1:9090", "127.0.0.1:4000", "nobody", "team-a", 401, "does not know the token"},
		// Requests to the pod IP are rejected even with a valid token, which would travel unencrypted.
		{"10.1.2.3:9090", "10.1.9.9:4000", "root", "team-a", 403, "kubectl -n knative-eventing port-forward pod/sidestep-dispatcher-x 9090"},
		{"10.1.2.3:9090", "127.0.0.1:4000", "root", "team-a", 403, "not shown at this address"},
	} {
		local, err := net.ResolveTCPAddr("tcp", tt.at)
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest(http.MethodGet, "/debug/hops", nil)
		r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, net.Addr(local)))
		r.RemoteAddr = tt.from
		if tt.token != "" {
			r.Header.Set("Authorization", "Bearer "+tt.token)
		}
		w := httptest.NewRecorder()
		if ok := v.admit(w, r, tt.namespace); ok != (tt.status == 200) || w.Code != tt.status || !strings.Contains(w.Body.String(), tt.says) {
			t.Errorf("%+v: %v, %d %s", tt, ok, w.Code, w.Body)
		}
	}
}

func TestOnlyWhoMayUpdateChannelsActsOnWhatIsInThem(t *testing.T) {
	v := reviewer(t)
	for token, status := range map[string]int{"ann": 403, "root": 200, "nobody": 401} {
		w := httptest.NewRecorder()
		if ok := v.admitActors(w, forwarded(token), "team-a"); ok != (status == 200) || w.Code != status {
			t.Errorf("%s: %v, %d %s", token, ok, w.Code, w.Body)
		}
		if says := `ann may not update sidestepchannels in namespace "team-a": the ClusterRole edit`; token == "ann" && !strings.Contains(w.Body.String(), says) {
			t.Errorf("ann is told %s", w.Body)
		}
	}
}

// forwarded returns a request that appears to arrive on the pod's loopback address.
func forwarded(token string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "/debug/hops", nil)
	r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, net.Addr(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9090})))
	r.RemoteAddr = "127.0.0.1:4000"
	r.Header.Set("Authorization", "Bearer "+token)
	return r
}

func TestNobodySeesEventsWhileTheAPIServerIsAway(t *testing.T) {
	v := reviewer(t)
	api, err := kubernetes.NewForConfig(&rest.Config{Host: "http://127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	v.api = api
	w := httptest.NewRecorder()
	if v.admit(w, forwarded("root"), "team-a") || w.Code != http.StatusServiceUnavailable {
		t.Errorf("answered %d %s", w.Code, w.Body)
	}
}
