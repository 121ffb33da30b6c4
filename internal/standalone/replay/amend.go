package replay

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/sequence"
)

// amender rewrites the table of channels and subscriptions for a replay.
type amender struct {
	*replay
	table *channel.Table
	uid   func(kind, namespace, name string) string
	added []*channel.Channel
}

// amend adapts the table to a run on this machine. Steps are not retried, dead letters stay in the store so that they can be
// reported, and remote steps are paused so that they are not called.
func (r *replay) amend(t *channel.Table, uid func(kind, namespace, name string) string) error {
	r.remote = make(map[string]string)
	a := &amender{replay: r, table: t, uid: uid}
	for _, c := range t.Channels {
		c.KeepDeadLetters = 0 // keep dead letters for the default time
		c.Retain = 0
		for _, s := range c.Subscriptions {
			// Copy only the safe fields. Others, such as a dead letter sink or a shadow, could send events to another machine.
			*s = channel.Subscription{
				UID: s.UID, Namespace: s.Namespace, Name: s.Name, Step: s.Step, Subscriber: s.Subscriber, Reply: s.Reply,
				Policy: s.Policy, Unrepeatable: s.Unrepeatable, Calls: s.Calls, AnswersWithin: s.AnswersWithin,
			}
			s.Policy.Retry = 0
			if s.Subscriber != nil && !r.isCalled(s.Subscriber.URL) {
				s.Paused = true
				r.remote[s.FullName()] = s.Subscriber.URL
			}
			if s.Reply != nil && s.Reply.Channel == "" && !r.isCalled(s.Reply.Target.URL) {
				a.hold(c, s)
			}
		}
	}
	err := a.enter()
	t.Channels = append(t.Channels, a.added...)
	return err
}

// isCalled reports whether the replay is allowed to call address.
func (r *replay) isCalled(address string) bool {
	u, err := url.Parse(address)
	return err == nil && !capture.Hidden(address) && (r.Remote || capture.IsLocal(u)) && !isAdmin(address)
}

// isAdmin reports whether address is an admin API route with side effects. A replay must not post there, because older
// dispatchers would take the event for a command.
func isAdmin(address string) bool {
	u, err := url.Parse(address)
	return err == nil && adminapi.Acts(u.Path)
}

// hold diverts the replies of s to a paused channel, because their real destination must not be called.
func (a *amender) hold(c *channel.Channel, s *channel.Subscription) {
	to := s.Reply.Target
	held := a.add(c, "answers-of-"+s.Name, &channel.Subscription{Subscriber: &to, Paused: true})
	a.remote[held.Subscriptions[0].FullName()] = to.URL
	s.Reply = &channel.Destination{Channel: held.Log().Name}
}

// add creates a channel in c's namespace, with s as its only subscription.
func (a *amender) add(c *channel.Channel, name string, s *channel.Subscription) *channel.Channel {
	for a.channel(c.Namespace+"/"+name) != nil {
		name += "-"
	}
	if s.Name == "" {
		s.Namespace, s.Name = c.Namespace, name
	}
	s.UID = a.uid("Replay", c.Namespace, name) // no object in the files has the kind "Replay", so this UID is unique
	made := &channel.Channel{
		Namespace: c.Namespace, Name: name, URL: strings.TrimSuffix(c.URL, c.Name) + name, ShortCircuit: c.ShortCircuit,
		Subscriptions: []*channel.Subscription{s},
	}
	a.added = append(a.added, made)
	return made
}

func (a *amender) channel(name string) *channel.Channel {
	for _, all := range [][]*channel.Channel{a.table.Channels, a.added} {
		if i := slices.IndexFunc(all, func(c *channel.Channel) bool { return c.Log().Name == name }); i >= 0 {
			return all[i]
		}
	}
	return nil
}

// enter chooses the channel to post the event to. An event that failed at a step gets a new channel that leads only to that step.
func (a *amender) enter() error {
	at := &a.captured.Enters
	c := a.channel(at.Channel)
	if c == nil {
		return a.wrong("has no channel %s, where the event enters: it has to have the Sequence, Parallel, Broker or Channel that makes it", at.Channel)
	}
	if at.Subscription == "" && c.Trigger == nil {
		a.entry = at.Channel
		return nil
	}
	i := slices.IndexFunc(c.Subscriptions, func(s *channel.Subscription) bool { return at.Subscription == "" || s.FullName() == at.Subscription })
	if i < 0 {
		return a.wrong("has no step %s in the channel %s, where the event enters", at.Subscription, at.Channel)
	}
	step := *c.Subscriptions[i]
	if at.Answered { // the captured event is the step's answer, so forward it without calling the step again
		if step.Reply == nil {
			return a.wrong("has an answer of %s, and no place for its answers to go", at.Subscription)
		}
		step.Subscriber, step.Paused = nil, false
	}
	a.entry = a.add(c, "replay", &step).Log().Name
	return nil
}

// missing returns the sorted remote addresses that the replay must not call, for the subscriptions that pass the given filter.
func (r *replay) missing(of func(subscription string) bool) (all []string) {
	for subscription, address := range r.remote {
		if of(subscription) {
			all = append(all, address)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// remedy returns advice on how to replace the given address with one that the replay may call.
func remedy(address string) string {
	if isAdmin(address) {
		return "write the address of a step in place of " + egress.Display(address) + ", which has a dispatcher change something"
	}
	if u, err := url.Parse(address); err == nil {
		if capture.IsLocal(u) {
			return "write into " + address + " what may be secret and was left out"
		}
		if namespace, name := sequence.ServiceAt(u.Hostname()); name != "" {
			return fmt.Sprintf("set the annotation sidestep.dev/address of the Service %s/%s, or add --service %[2]s=URL", namespace, name)
		}
	}
	return "write an address of this machine in place of " + egress.Display(address)
}
