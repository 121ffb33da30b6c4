package tunnel

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
	"github.com/sidestep-dev/sidestep/sequence"
)

// removed gives access to the undelivered events of removed flows. The controller holds them in one SidestepChannel per subscription.
type removed struct {
	*cluster
	namespace string // "" means all namespaces
}

// held lists the channels that hold events of removed flows.
func (r *removed) held(ctx context.Context, namespace string) ([]channel, error) {
	var all struct{ Items []channel }
	if err := r.Call(ctx, http.MethodGet, channelsPath(namespace), nil, &all); err != nil {
		return nil, fmt.Errorf("list SidestepChannels: %w", err)
	}
	return slices.DeleteFunc(all.Items, func(c channel) bool {
		return c.Annotations[adminapi.RemovedAnnotation] == "" || c.DeletionTimestamp != nil || len(c.subscribers()) == 0
	}), nil
}

// flow returns the kind and "namespace/name" of the deleted flow whose undelivered events this channel stores.
func (c *channel) flow() (kind, name string) {
	kind, name = adminapi.FlowOfRemoved(c.Annotations[adminapi.RemovedAnnotation])
	if w := c.Spec.Workflow; w != nil {
		kind, name = "workflow", w.Subscriber.Name
	} else if name == "" {
		kind, name = "subscription", c.subscribers()[0].Name
	}
	return kind, c.Namespace + "/" + name
}

// Removed implements adminapi.Holder.
func (r *removed) Removed(ctx context.Context) (all []adminapi.Removed, err error) {
	held, err := r.held(ctx, r.namespace)
	for i := range held {
		c := &held[i]
		if c.Status.Lag == 0 && c.Annotations[adminapi.PausedAnnotation] == "" {
			continue // skip a channel whose events were all delivered, and which only awaits deletion
		}
		one := adminapi.Removed{Events: c.Status.Lag}
		one.Kind, one.Name = c.flow()
		if until, err := time.Parse(time.RFC3339, c.Annotations[adminapi.UntilAnnotation]); err == nil {
			one.Until = &until
		}
		at := slices.IndexFunc(all, func(is adminapi.Removed) bool { return is.Kind == one.Kind && is.Name == one.Name })
		if at < 0 {
			all = append(all, one)
		} else {
			all[at].Events += one.Events
		}
	}
	return all, err
}

// Decide implements adminapi.Holder.
func (r *removed) Decide(ctx context.Context, flow string, deliver bool) error {
	namespace, _, _ := strings.Cut(flow, "/")
	held, err := r.held(ctx, namespace)
	if err != nil {
		return err
	}
	held = slices.DeleteFunc(held, func(c channel) bool { _, name := c.flow(); return name != flow })
	if deliver {
		for i := range held {
			if err := r.answers(ctx, &held[i], held); err != nil {
				return err
			}
		}
	}
	for i := range held {
		c := &held[i]
		path := channelsPath(c.Namespace) + "/" + url.PathEscape(c.Name)
		if deliver {
			err = r.Call(ctx, http.MethodPatch, path, map[string]any{"metadata": map[string]any{
				"annotations": map[string]any{adminapi.PausedAnnotation: nil},
			}}, new(channel))
		} else {
			err = r.Call(ctx, http.MethodDelete, path, nil, new(channel))
		}
		if forbidden(err) {
			err = fmt.Errorf("%w.\nThe ClusterRole edit, bound in its namespace, allows it", err)
		}
		if err != nil {
			return fmt.Errorf("decide about SidestepChannel %s/%s: %w", c.Namespace, c.Name, err)
		}
	}
	return nil
}

// answers checks that a deleted step's replies have somewhere to go before we deliver its leftover events, which c stores. It returns an
// error if the reply channel was deleted too and has no replacement. It looks for the replacement in flow, which lists the channels that
// store the deleted flow's leftover events.
func (r *removed) answers(ctx context.Context, c *channel, flow []channel) error {
	next := adminapi.NextChannel(c.Annotations[adminapi.RemovedAnnotation], c.subscribers()[0].Name)
	to, err := url.Parse(c.subscribers()[0].ReplyURI)
	if err != nil {
		return err
	}
	service, rest, _ := strings.Cut(to.Hostname(), ".")
	name, is := sequence.ChannelOfService(service)
	if !is {
		return nil
	}
	namespace, _, _ := strings.Cut(rest, ".")
	if namespace == c.Namespace && service == sequence.ServiceName(next) &&
		slices.ContainsFunc(flow, func(held channel) bool { return held.Annotations[adminapi.RemovedAnnotation] == next }) {
		return nil
	}
	err = r.Call(ctx, http.MethodGet, channelsPath(namespace)+"/"+url.PathEscape(name), nil, new(channel))
	if apiclient.IsStatus(err, http.StatusNotFound) {
		return fmt.Errorf("step %s answers to channel %s/%s, which was removed, too: make the flow again, and its events are delivered",
			cmp.Or(c.subscribers()[0].Name, c.Name), namespace, name)
	}
	return err
}
