package serve

import (
	"net/http"

	"github.com/sidestep-dev/sidestep/channel/ingress"
)

// linkBase returns a function that gives the base URL for payload links. The URL uses HTTPS while transport-encryption is
// "strict", so that no part of an event is sent unencrypted.
func (a *access) linkBase(dispatcher string) func() string {
	return func() string {
		if a.features().IsStrictTransportEncryption() {
			return "https://" + dispatcher
		}
		return "http://" + dispatcher
	}
}

// links wraps the handler for payload links. While transport-encryption is "strict", it redirects HTTP requests to HTTPS.
func (a *access) links(dispatcher string, payloads http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && a.features().IsStrictTransportEncryption() {
			http.Redirect(w, r, "https://"+dispatcher+r.URL.RequestURI(), http.StatusTemporaryRedirect)
			return
		}
		payloads.ServeHTTP(w, r)
	})
}

// admitLink returns the check to run when a step posts to its callback URL over plain HTTP. While transport-encryption is "strict", the
// check redirects the request to HTTPS.
func (a *access) admitLink(dispatcher string) func() error {
	return func() error {
		if a.features().IsStrictTransportEncryption() {
			return ingress.Redirect("https://"+dispatcher, "transport-encryption is strict: ask for the same path at the https address")
		}
		return nil
	}
}
