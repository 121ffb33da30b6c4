package adminapi

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/sequence"
)

// The routes for events of removed flows. Only a process that runs from files has them; on a
// cluster the API server has such events as SidestepChannels with the RemovedAnnotation.
const (
	RemovedPath        = "/api/v1/removed"
	DeliverRemovedPath = "/api/v1/removed/deliver"
	DropRemovedPath    = "/api/v1/removed/drop"
)

// Annotations of a SidestepChannel that has the events which were left when a subscription was removed: the channel that
// the subscription was of, and when the events are dropped.
const (
	RemovedAnnotation = "sidestep.dev/removed-from"
	UntilAnnotation   = "sidestep.dev/removed-until"
)

// Removed is a flow, channel or subscription that was removed, and whose events wait until somebody decides.
type Removed struct {
	Kind   string `json:"kind"` // such as "sequence"
	Name   string `json:"name"` // "namespace/name"
	Events int64  `json:"events"`
	// Until is when they are dropped if nobody decides; nil: never.
	Until *time.Time `json:"until,omitempty"`
}

// Holder knows the events of removed flows.
type Holder interface {
	Removed(ctx context.Context) ([]Removed, error)
	// Decide delivers or drops the events of everything that was removed under a name.
	Decide(ctx context.Context, name string, deliver bool) error
}

// FlowOfRemoved returns the kind and name of the flow that a removed channel was part of, by the
// channel's name. Both are "" if it was part of no flow.
func FlowOfRemoved(channel string) (kind, name string) {
	name, kind = sequence.OwnerOf(channel)
	return strings.ToLower(kind), name
}

// HandleRemoved returns the handlers of the routes.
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

// NextChannel returns the name of the channel behind a subscription of a flow's channel: that of a Sequence's next
// step, or of the branch behind a filter. It is "" for any other subscription. The last step of a Sequence answers to
// the flow's reply instead.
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
