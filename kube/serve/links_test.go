package serve

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"knative.dev/eventing/pkg/apis/feature"
)

// The transport-encryption setting may change at runtime. New links must use the URL scheme that is served after the change.
func TestLinksGoByTLSAloneWhileTheModeIsStrict(t *testing.T) {
	var flags feature.Flags
	g := &access{features: func() feature.Flags { return flags }}
	base := g.linkBase("dispatcher.svc")
	payload := g.links("dispatcher.svc", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) }))
	plain, secure := httptest.NewServer(payload), httptest.NewTLSServer(payload)
	defer plain.Close()
	defer secure.Close()
	client := secure.Client()
	client.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		if got := r.URL.String(); got != "https://dispatcher.svc/claims/x" {
			t.Errorf("redirected to %s", got)
		}
		return http.ErrUseLastResponse
	}
	defer client.CloseIdleConnections()
	for _, tt := range []struct {
		mode, base string
		plain      int
	}{
		{"disabled", "http://dispatcher.svc", 200},
		{"permissive", "http://dispatcher.svc", 200},
		{"strict", "https://dispatcher.svc", 307},
		{"permissive", "http://dispatcher.svc", 200},
	} {
		var err error
		if flags, err = feature.NewFlagsConfigFromMap(map[string]string{"transport-encryption": tt.mode}); err != nil {
			t.Fatal(err)
		}
		if got := base(); got != tt.base {
			t.Errorf("%s: links lead to %s, want %s", tt.mode, got, tt.base)
		}
		for url, want := range map[string]int{plain.URL: tt.plain, secure.URL: 200} {
			resp, err := client.Get(url + "/claims/x")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != want {
				t.Errorf("%s: %s answers %d, want %d", tt.mode, strings.SplitN(url, ":", 2)[0], resp.StatusCode, want)
			}
		}
	}
}
