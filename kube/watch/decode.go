package watch

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// decodeChannel parses the fields of a channel's spec that dispatchers use. The CRD has validated them.
func decodeChannel(c *v1alpha1.SidestepChannel) *sequence.Channel {
	s := sequence.ChannelSpec{
		Ordering: string(c.Spec.Ordering), ShortCircuit: string(c.Spec.ShortCircuit),
		KeepDeadLetters: keepFor(c.Spec.KeepDeadLetters), Retain: max(0, keepFor(c.Spec.Retain)),
		MaxBacklog: c.Spec.MaxBacklog, Carry: strings.Join(c.Spec.Carry, ","), AwaitFlows: c.Spec.AwaitFlows, Answers: c.Spec.Answers,
	}
	s.Deduplicate, _ = sequence.ParseDeduplicate(c.Spec.Deduplicate) // an empty value fails to parse and gives 0, which means off
	if w := c.Spec.Workflow; w != nil {
		s.Durability = cmp.Or(w.Durability, sequence.DurableStart)
	}
	if h := c.Spec.History; h != nil {
		s.History = sequence.History{Keep: cmp.Or(keepFor(h.Keep), flow.DefaultHistory), Data: h.Data != nil && *h.Data, Labels: strings.Join(h.Labels, ",")}
	}
	if j := joinOf(&c.Spec); j != nil {
		s.JoinWithin, s.JoinContinues = j.Within, j.Continue
	}
	return &sequence.Channel{Namespace: c.Namespace, Name: c.Name, Spec: s}
}

// joinOf parses the settings with which a Parallel or Trigger combines several events into one. It returns nil if there are none.
func joinOf(s *v1alpha1.SidestepChannelSpec) *join.Spec {
	var spec join.Spec
	j := s.Join
	if t := s.Trigger; t != nil && t.Join != nil {
		j, spec.Types, spec.By = &t.Join.Join, t.Join.Types, t.Join.By
	}
	if j == nil || len(spec.Types) > join.MaxSlots {
		return nil
	}
	var err error
	if spec.Within, err = join.ParseWithin(j.Within); err != nil {
		return nil // no need to report this; the CRD or the controller rejects an invalid duration
	}
	spec.Continue = j.OnTimeout == join.Continue
	return &spec
}

// keepFor parses a retention period. A negative result means that events are not retained at all.
func keepFor(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err == nil && d <= 0 {
		return -1
	}
	return d
}

// decodeDelivery parses a delivery spec, except for its format. For the dead letter sink, it only records whether one is set.
func decodeDelivery(d *eventingduckv1.DeliverySpec) (_ *sequence.Delivery, err error) {
	out := new(sequence.Delivery)
	if d == nil {
		return out, nil
	}
	if out.Retry = d.Retry; d.Retry != nil && *d.Retry < 0 {
		return nil, fmt.Errorf("retry: is %d, want 0 or more", *d.Retry)
	}
	if p := d.BackoffPolicy; p != nil {
		if out.BackoffPolicy = string(*p); *p != sequence.BackoffLinear && *p != sequence.BackoffExponential {
			return nil, fmt.Errorf("backoffPolicy: want linear or exponential, got %q", *p)
		}
	}
	if d.DeadLetterSink != nil {
		out.DeadLetterSink = new(sequence.Destination)
	}
	read := func(field string, text *string) *time.Duration {
		if text == nil || err != nil {
			return nil
		}
		v, bad := sequence.ParseDuration(*text)
		if bad != nil {
			err = fmt.Errorf("%s: %w", field, bad)
		}
		return &v
	}
	out.Timeout = read("timeout", d.Timeout)
	out.BackoffDelay = read("backoffDelay", d.BackoffDelay)
	out.RetryAfterMax = read("retryAfterMax", d.RetryAfterMax)
	return out, err
}

// backoffMax parses a subscriber's delivery.backoffMax. It returns 0 if the field is not set.
func backoffMax(c *v1alpha1.SidestepChannel, uid types.UID) (time.Duration, error) {
	text := c.BackoffMax[uid]
	if t := c.Spec.Trigger; t != nil {
		text = t.BackoffMax
	} else if w := c.Spec.Workflow; w != nil {
		text = w.BackoffMax
	}
	if text == "" {
		return 0, nil
	}
	return sequence.ParseDuration(text)
}
