package replica

import (
	"net/http"
	"net/url"
)

// send posts an event to a channel for an admin API user. It skips EventPolicy checks, as that user may update the channel anyway.
func (r *Replica) send(w http.ResponseWriter, req *http.Request, channel string) error {
	if err := r.ready.check(nil); err != nil {
		return err
	}
	req = req.Clone(req.Context())
	req.Host, req.URL = "", &url.URL{Path: "/" + channel} // clear Host, which would take precedence over the path
	r.handler(nil).ServeHTTP(w, req)
	return nil
}
