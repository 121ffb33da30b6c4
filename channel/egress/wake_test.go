package egress_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestWake_SendsNoSecretAndDoesNotStayAtTheActivator(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 1)
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		r.Header.Del("Connection")
		if seen <- fmt.Sprint(r.Method, " ", r.Host, r.URL, " ", r.Header); r.Method == http.MethodOptions {
			<-r.Context().Done()
		}
	}))
	defer s.Close()
	c, address := egress.New(egress.Config{}), s.Listener.Addr().String()
	defer c.Close()
	via := egress.Activator{Address: address, Headers: []event.Attribute{{Name: "knative-serving-revision", Value: "a-1"}}}
	for want, to := range map[string]egress.Target{
		"GET a.ns/healthz map[User-Agent:[Sidestep-Wake]]":                                       {URL: "http://me:secret@" + address + "/secret?key=secret", Wake: "/healthz"},
		"OPTIONS a.ns/ map[Knative-Serving-Revision:[a-1] User-Agent:[Knative-Activator-Probe]]": {URL: s.URL + "/secret"},
	} {
		to.Host = "a.ns"
		if err := c.Wake(t.Context(), &to, via); err != nil {
			t.Fatal(err)
		}
		if got := <-seen; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
