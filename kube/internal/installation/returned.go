package installation

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// Events that wait, for example for a retry, are in extra logs that an older release cannot read. A rollback moves them to a temporary
// channel with only their subscription. In the original channel, the other subscriptions would receive them a second time.
//
//	default/greet-0//<uid>/retry-4s  -->  default/waiting-<hash>   deleted once it is empty
const (
	// returnedLabel marks the temporary channel to which a rollback has moved undelivered events. The annotation waitedFor names the
	// channel that they came from.
	returnedLabel = watch.ReturnedLabel
	waitedFor     = "sidestep.dev/waited-for"
	// returnedReady is how long a rollback waits for the controller to create the log of a temporary channel.
	returnedReady = time.Minute
	// ReturnedStays is the minimum lifetime of a temporary channel. It starts empty, and must not be deleted before the rollback fills it.
	ReturnedStays = olderReleaseStays
)

// returned creates a rollback's temporary channels. They take the events from logs that an older release cannot read.
type returned struct {
	*Rollback
	made map[string]*channel.Channel
}

// log implements channel.Rollback.Log. It returns the temporary channel to which a rollback moves a subscription's waiting events,
// creating it if needed.
func (r *returned) log(ctx context.Context, log, uid string, answers bool) (*channel.Channel, error) {
	key := fmt.Sprint(log, " ", uid, " ", answers)
	if c := r.made[key]; c != nil {
		return c, nil
	}
	from := new(v1alpha1.SidestepChannel)
	namespace, name, _ := strings.Cut(log, "/")
	if err := r.System.Client.Get(ctx, types.NamespacedName{Namespace: namespace, Name: name}, from); err != nil {
		return nil, client.IgnoreNotFound(err)
	}
	for i := range from.Status.Positions {
		p := &from.Status.Positions[i]
		if p.GroupName() != uid || !p.Delivered() {
			continue
		}
		c, err := r.ensure(ctx, returnedChannel(from, p, key, answers, r.System.state.Config.Dispatch.Retries()))
		if err == nil {
			r.made[key] = c
		}
		return c, err
	}
	return nil, nil // the subscription no longer exists
}

// returnedChannel builds a rollback's temporary channel for the subscription p. If answers is true, the channel is for replies that the
// subscriber has already given. It then calls no subscriber, and only forwards them.
func returnedChannel(from *v1alpha1.SidestepChannel, p *v1alpha1.Position, key string, answers bool, retries int) *v1alpha1.SidestepChannel {
	sum := sha256.Sum256([]byte(key))
	sub := watch.Current(from, p).DeepCopy()
	sub.UID, sub.Generation = types.UID(uuid.NewSHA1(uuid.Nil, []byte(string(from.UID)+key)).String()), 1
	if answers {
		sub.SubscriberURI, sub.SubscriberCACerts, sub.SubscriberAudience = nil, nil, nil
	}
	if sub.Delivery == nil {
		sub.Delivery = new(eventingduckv1.DeliverySpec)
	}
	if sub.Delivery.Format == nil && p.Format == v1alpha1.FormatJSON {
		json := eventingduckv1.DeliveryFormatJson
		sub.Delivery.Format = &json // set it here, as the new channel has no Subscription to read the format from
	}
	if *sub.Delivery == (eventingduckv1.DeliverySpec{Format: sub.Delivery.Format}) {
		// These events have already failed once, and by default the older release does not retry. So set the retries explicitly.
		n := int32(retries)
		sub.Delivery.Retry = &n
	}
	c := new(v1alpha1.SidestepChannel)
	c.Namespace, c.Name = from.Namespace, "waiting-"+hex.EncodeToString(sum[:8])
	c.Labels = map[string]string{returnedLabel: "true"}
	c.Annotations = map[string]string{waitedFor: from.Namespace + "/" + from.Name}
	c.Spec.Delivery = from.Spec.Delivery.DeepCopy()
	c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{*sub}
	return c
}

// ensure creates the channel if needed, and waits until the controller has created its log.
func (r *returned) ensure(ctx context.Context, c *v1alpha1.SidestepChannel) (*channel.Channel, error) {
	if err := r.System.Client.Create(ctx, c.DeepCopy()); client.IgnoreAlreadyExists(err) != nil {
		return nil, fmt.Errorf("make a channel for what waits: %w", err)
	}
	for end := time.Now().Add(returnedReady); ; {
		if err := r.System.Client.Get(ctx, client.ObjectKeyFromObject(c), c); err != nil {
			return nil, fmt.Errorf("look at the channel for what waits: %w", err)
		}
		if len(c.Status.Positions) == 1 && c.Status.Positions[0].State == v1alpha1.Active && c.DeletionTimestamp.IsZero() {
			break
		}
		if time.Now().After(end) {
			return nil, fmt.Errorf("channel %s/%s, which was made for what waits, has no log yet: does a controller run?", c.Namespace, c.Name)
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(rollbackPoll / 10):
		}
	}
	if err := r.placeOne(c); err != nil {
		return nil, err
	}
	table, _, problems := watch.Table([]*v1alpha1.SidestepChannel{c}, watch.Options{
		ClusterDomain: r.ClusterDomain, Dispatcher: r.Dispatcher, Anonymous: true,
	})
	if len(problems) > 0 {
		return nil, problems[0].Err
	}
	return table.Channels[0], nil
}

// besideOlderRelease reports whether a rollback to an older release has been announced.
func besideOlderRelease(ctx context.Context, c client.Reader, namespace string, now time.Time) (bool, error) {
	cm, err := stateMap(ctx, c, namespace)
	return clusterbackends.BesideOlderRelease(cm, now), client.IgnoreNotFound(err)
}
