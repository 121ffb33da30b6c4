package replica

import (
	"net/http"
	"net/url"
)

// send implements adminapi.Door. No EventPolicy is asked: the user may update the channel, and has been checked
// for that.
func (r *Replica) send(w http.ResponseWriter, req *http.Request, channel string) error {
	if err := r.ready.check(nil); err != nil {
		return err
	}
	req = req.Clone(req.Context())
	req.Host, req.URL = "", &url.URL{Path: "/" + channel} // the host name of a channel would choose that one
	r.handler(nil).ServeHTTP(w, req)
	return nil
}
