package adminapi

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/sequence"
)

// These routes manage the events that removed flows have left behind, in standalone mode only. In a cluster, use the SidestepChannels that
// have RemovedAnnotation.
const (
	RemovedPath        = "/api/v1/removed"
	DeliverRemovedPath = "/api/v1/removed/deliver"
	DropRemovedPath    = "/api/v1/removed/drop"
)

// Annotations on a SidestepChannel that holds the leftover events of a removed subscription. RemovedAnnotation names the original
// channel, and UntilAnnotation is the time when the events will be dropped.
const (
	RemovedAnnotation = "sidestep.dev/removed-from"
	UntilAnnotation   = "sidestep.dev/removed-until"
)

// Removed is a deleted flow, channel or subscription whose events wait for an operator to deliver or drop them.
type Removed struct {
	Kind   string `json:"kind"` // such as "sequence"
	Name   string `json:"name"` // "namespace/name"
	Events int64  `json:"events"`
	// Until is when the events are dropped automatically. Nil means never.
	Until *time.Time `json:"until,omitempty"`
}

// Holder manages the leftover events of removed flows.
type Holder interface {
	Removed(ctx context.Context) ([]Removed, error)
	// Decide delivers or drops the leftover events of every removed object with the given name.
	Decide(ctx context.Context, name string, deliver bool) error
}

// FlowOfRemoved derives the kind and name of a removed channel's flow from the channel's name. Both are "" if it had no flow.
func FlowOfRemoved(channel string) (kind, name string) {
	name, kind = sequence.OwnerOf(channel)
	return strings.ToLower(kind), name
}

// HandleRemoved returns the handlers for RemovedPath and the routes beneath it, keyed by ServeMux pattern.
func HandleRemoved(o Holder) map[string]http.Handler {
	h := new(handler)
	decide := func(deliver bool) http.Handler {
		return h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
			if c.Flow == "" {
				return bad("say which by flow=NAMESPACE/NAME: GET %s lists them", RemovedPath)
			}
			err := o.Decide(r.Context(), c.Flow, deliver)
			if err == nil {
				w.WriteHeader(http.StatusOK)
			}
			return err
		})
	}
	return map[string]http.Handler{
		"GET " + RemovedPath: h.read(func(w http.ResponseWriter, r *http.Request, _ Choice) error {
			all, err := o.Removed(r.Context())
			if err == nil {
				lines(w, all)
			}
			return err
		}),
		"POST " + DeliverRemovedPath: decide(true),
		"POST " + DropRemovedPath:    decide(false),
	}
}

// Removed implements Holder.
func (c *Client) Removed(ctx context.Context) ([]Removed, error) {
	return list[Removed](ctx, c, http.MethodGet, RemovedPath, nil)
}

// Decide implements Holder.
func (c *Client) Decide(ctx context.Context, name string, deliver bool) error {
	path := DropRemovedPath
	if deliver {
		path = DeliverRemovedPath
	}
	resp, err := c.call(ctx, http.MethodPost, path, url.Values{"flow": {name}})
	if err == nil {
		err = resp.Body.Close()
	}
	return err
}

// NextChannel returns the name of the channel that gets a step's answers. For a Sequence's step, that is the next step's channel. For a
// Parallel's filter, it is the branch's channel. Otherwise it is "". NextChannel looks only at names, so for a Sequence's last step it
// returns a channel that does not exist.
func NextChannel(channel, subscription string) string {
	name, _ := sequence.OwnerOf(channel)
	switch part := sequence.PartOf(channel, subscription); {
	case part.Filter:
		p := sequence.Parallel{Name: name}
		return p.BranchName(part.Number)
	case part.Flow != "" && !part.Parallel:
		s := sequence.Sequence{Name: name}
		return s.ChannelName(part.Number + 1)
	}
	return ""
}
