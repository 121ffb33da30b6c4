package serve

import (
	"net/http"

	"github.com/sidestep-dev/sidestep/channel/ingress"
)

// linkBase returns a function for the base URL of links to payloads. It follows the transport-encryption
// that is set when a link is made: with "strict" no part of an event is sent in the open.
func (a *access) linkBase(dispatcher string) func() string {
	return func() string {
		if a.features().IsStrictTransportEncryption() {
			return "https://" + dispatcher
		}
		return "http://" + dispatcher
	}
}

// links serves links: with "strict" over TLS alone, as events are taken. Older links are redirected.
func (a *access) links(dispatcher string, payloads http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && a.features().IsStrictTransportEncryption() {
			http.Redirect(w, r, "https://"+dispatcher+r.URL.RequestURI(), http.StatusTemporaryRedirect)
			return
		}
		payloads.ServeHTTP(w, r)
	})
}

// admitLink returns the same for the links of answers, on the port without TLS.
func (a *access) admitLink(dispatcher string) func() error {
	return func() error {
		if a.features().IsStrictTransportEncryption() {
			return ingress.Redirect("https://"+dispatcher, "transport-encryption is strict: ask for the same path at the https address")
		}
		return nil
	}
}
