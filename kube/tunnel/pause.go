package tunnel

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
)

func forbidden(err error) bool { return apiclient.IsStatus(err, http.StatusForbidden) }

// channel has the fields of a SidestepChannel that are used here.
type channel struct {
	metav1.ObjectMeta `json:"metadata"`

	Spec struct {
		Subscribers []named `json:"subscribers"`
		Broker      *named  `json:"broker"`
		Trigger     *struct {
			Subscriber named `json:"subscriber"`
		} `json:"trigger"`
		Workflow *struct {
			Subscriber named `json:"subscriber"`
		} `json:"workflow"`
		Stream *struct {
			Subscriber named `json:"subscriber"`
		} `json:"stream"`
	} `json:"spec"`
	Status struct {
		Lag int64 `json:"lag"`
	} `json:"status"`
}

type named struct {
	Name     string `json:"name"`
	ReplyURI string `json:"replyUri"`
}

// channelsPath returns the API path of the SidestepChannels in a namespace. An empty namespace means all namespaces.
func channelsPath(namespace string) string {
	const group, kind = "/apis/messaging.sidestep.dev/v1alpha1", "/sidestepchannels"
	if namespace == "" {
		return group + kind
	}
	return group + "/namespaces/" + url.PathEscape(namespace) + kind
}

// subscribers returns all the channel's subscriptions.
func (c *channel) subscribers() []named {
	all := c.Spec.Subscribers
	if c.Spec.Broker != nil {
		all = append(all, *c.Spec.Broker)
	}
	if c.Spec.Trigger != nil {
		all = append(all, c.Spec.Trigger.Subscriber)
	}
	if c.Spec.Workflow != nil {
		all = append(all, c.Spec.Workflow.Subscriber)
	}
	if c.Spec.Stream != nil {
		all = append(all, c.Spec.Stream.Subscriber)
	}
	return all
}

// subscriptions returns the names of the channel's subscriptions.
func (c *channel) subscriptions() (names []string) {
	for _, s := range c.subscribers() {
		names = append(names, s.Name)
	}
	return names
}

// acting returns a client that acts as the named ServiceAccount, using the given token. If account is empty, it returns c.
func (c *cluster) acting(token, account string) (*cluster, error) {
	if account == "" {
		return c, nil
	}
	config := rest.AnonymousClientConfig(c.Config)
	config.BearerToken = token
	return newCluster(config)
}

// pausing returns a function that pauses or resumes steps by annotating their channels.
func (c *cluster) pausing() func(context.Context, []adminapi.Step, bool) error {
	return func(ctx context.Context, steps []adminapi.Step, paused bool) error {
		of := make(map[string][]string)
		var order []string
		for i := range steps {
			s := &steps[i]
			if of[s.Channel] == nil {
				order = append(order, s.Channel)
			}
			_, name, _ := strings.Cut(s.Subscription, "/")
			of[s.Channel] = append(of[s.Channel], name)
		}
		for _, channel := range order {
			if err := c.pause(ctx, channel, of[channel], paused); err != nil {
				err = fmt.Errorf("change SidestepChannel %s: %w", channel, err)
				if forbidden(err) {
					err = fmt.Errorf("%w.\nThe ClusterRole edit, bound in its namespace, allows it", err)
				}
				return err
			}
		}
		return nil
	}
}

// patchTries is the number of attempts to patch a channel when updates conflict.
const patchTries = 10

// pause pauses or resumes the named subscriptions of a channel, which is given as "namespace/name".
func (c *cluster) pause(ctx context.Context, of string, names []string, paused bool) (err error) {
	namespace, name, _ := strings.Cut(of, "/")
	path := channelsPath(namespace) + "/" + url.PathEscape(name)
	for range patchTries {
		is := new(channel)
		if err := c.Call(ctx, http.MethodGet, path, nil, is); err != nil {
			return err
		}
		var says any // nil deletes the annotation
		if text := adminapi.SetPaused(is.Annotations[adminapi.PausedAnnotation], is.subscriptions(), names, paused); text != "" {
			says = text
		}
		err = c.Call(ctx, http.MethodPatch, path, map[string]any{"metadata": map[string]any{
			"resourceVersion": is.ResourceVersion, "annotations": map[string]any{adminapi.PausedAnnotation: says},
		}}, is)
		if !apiclient.IsStatus(err, http.StatusConflict) {
			return err
		}
	}
	return err
}
