package ingress

import (
	"net"
	"net/http"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// resolve finds the channel that a request is for: by the full host name, or
// else by the path /namespace/name. An error is a refusal.
func (h *Handler) resolve(v *channel.View, r request) (*channel.Channel, error) {
	host, path := hostname(r.Host()), r.Path()
	if c := v.ByHost(host); c != nil {
		if path != "/" && path != "" {
			return nil, refusal{
				status: http.StatusBadRequest,
				text:   "host " + host + " is a channel's: want the path /, not " + path,
			}
		}
		return unlessBehindApproval(v, c, r)
	}
	if path == "/" || path == "" {
		return nil, refusal{
			status: http.StatusNotFound,
			text:   "no channel has the host " + host + "; by path it is /namespace/name",
		}
	}
	// One slash at the end is let through, as Knative's own channels do.
	namespace, name, ok := strings.Cut(strings.TrimSuffix(strings.TrimPrefix(path, "/"), "/"), "/")
	if !ok || namespace == "" || name == "" || strings.Contains(name, "/") {
		return nil, refusal{
			status: http.StatusBadRequest,
			text:   "malformed path " + path + ": want /namespace/name",
		}
	}
	if c := v.ByName(namespace, name); c != nil {
		return unlessBehindApproval(v, c, r)
	}
	return nil, refusal{
		status: http.StatusNotFound,
		text:   "there is no channel " + namespace + "/" + name + h.flowOf(v, namespace, name),
	}
}

// unlessBehindApproval refuses with 404, as for any channel that is closed to senders. A dispatcher whose table is a moment older
// tries again after that status. The flow's own requests have a context header, whose signature withContext checks.
func unlessBehindApproval(v *channel.View, c *channel.Channel, r request) (*channel.Channel, error) {
	if v.BehindApproval(c) && r.Field(flow.ContextHeader) == "" {
		return nil, refusal{
			status: http.StatusNotFound,
			text:   "channel " + c.LogName() + " takes no events from outside, as they would skip a step that answers late: post to the flow's own address",
		}
	}
	return c, nil
}

// flowOf names the address of the flow that has the name for which there is no channel: the first
// channels of Sequences, Parallels and Brokers have names that Knative made up.
func (h *Handler) flowOf(v *channel.View, namespace, name string) string {
	if h.Entrances == nil {
		return ""
	}
	for _, first := range h.Entrances(name) {
		if v.ByName(namespace, first) != nil {
			return "; the flow of that name takes events at /" + namespace + "/" + first
		}
	}
	return ""
}

// hostname returns the Host header's without its port, in lower case (RFC 9110, section 4.2.3).
func hostname(host string) string {
	if strings.IndexByte(host, ':') >= 0 {
		if h, _, err := net.SplitHostPort(host); err == nil {
			host = h
		}
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}
