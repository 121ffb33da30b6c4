package flow

import (
	"fmt"
	"iter"
	"maps"
	"strings"
	"sync"
)

// View is a Table as the Dispatcher works from it, indexed, with the chains already found. Every publish
// and every leg of a chain works from the View that it has begun with: see Tables.
type View struct {
	epoch   uint64
	table   *Table
	byHost  map[string]*Channel
	byName  map[name]*Channel
	steps   map[string]*Step // by Subscription.UID
	brokers map[*Channel]*Broker
	rows    rows
	retains bool // some channel retains delivered events

	behindApproval map[*Channel]bool
	heldView       func() *View

	holders Holders
	held    []*Step // the steps that may have holders, once the View was replaced; guarded by Tables.mu
}

type name struct{ namespace, name string }

// NewView indexes t. full says why steps are paused that have no room for their dead letters, by UID. It
// refuses a table in which two objects claim one name: whose events go where would depend on the order of
// a map.
func NewView(epoch uint64, t *Table, full map[string]error) (*View, error) {
	return newView(epoch, t, full, nil)
}

// Next is NewView for the table after that of v. Its flows remember their versions.
func (v *View) Next(t *Table, full map[string]error) (*View, error) {
	return newView(v.epoch+1, t, full, v.rows)
}

func newView(epoch uint64, t *Table, full map[string]error, former rows) (*View, error) {
	v := &View{
		epoch:   epoch,
		table:   t,
		byHost:  make(map[string]*Channel),
		byName:  make(map[name]*Channel, len(t.Channels)),
		steps:   make(map[string]*Step),
		brokers: make(map[*Channel]*Broker),
	}
	v.heldView = sync.OnceValue(func() *View { return viewOfHeld(t) })
	nameSteps(t)
	all := newRows(t, former)
	v.rows = all
	for _, c := range t.Channels {
		if err := v.addChannel(all.enter(c), all); err != nil {
			return nil, err
		}
	}
	v.addBrokers()
	v.addJoins()
	for _, s := range v.steps {
		if inner := v.ByLog(s.Calls); s.Kind == CallsFlow && (inner == nil || inner.NoAnswers || !inner.Answers() && inner.Refuses == "") {
			// There is no answer to go on with: the event is handed over, and its flow ends.
			handsOver := *s.Subscription
			handsOver.Calls, handsOver.Reply = "", &Destination{Channel: s.Calls}
			s.Subscription, s.Kind = &handsOver, handsOver.kind()
		}
		if s.Reply != nil {
			s.ReplyChannel = v.ByLog(s.Reply.Channel)
		}
		if s.DeadLetter != nil {
			s.DeadLetterChannel = v.ByLog(s.DeadLetter.Channel)
		}
		s.ReplyBroker, s.DeadLetterBroker = v.brokers[s.ReplyChannel], v.brokers[s.DeadLetterChannel]
		s.full = full[s.UID]
	}
	for _, s := range v.steps {
		if c := s.ReplyChannel; c != nil && !c.Broker && len(c.Subscriptions) == 1 {
			s.Next, s.CallNext = s.MayPassTo(v.steps[c.Subscriptions[0].UID], c)
		}
	}
	v.addIdentities()
	v.findApprovals()
	for _, b := range v.brokers {
		b.addFollowers()
	}
	for _, s := range v.steps {
		s.Chain = newChain(s)
	}
	return v, nil
}

func (v *View) addChannel(c *Channel, all rows) error {
	key := name{c.Namespace, c.Name}
	if v.byName[key] != nil {
		return fmt.Errorf("channel %s is in the table twice", c.LogName())
	}
	if c.log == "" {
		c.log = c.LogName()
	}
	v.byName[key] = c
	v.retains = v.retains || c.Retain > 0
	for _, h := range c.Hosts {
		if other := v.byHost[h]; other != nil {
			return fmt.Errorf("host %s is claimed by channels %s and %s", h, other.log, c.log)
		}
		v.byHost[h] = c
	}
	for _, s := range c.Subscriptions {
		if s.UID == "" {
			return fmt.Errorf("subscription %s/%s of channel %s has no UID", s.Namespace, s.Name, c.log)
		}
		if v.steps[s.UID] != nil {
			return fmt.Errorf("subscription UID %s is in the table twice", s.UID)
		}
		if s.stepName == "" {
			s.stepName = s.StepName()
		}
		one := &Step{Subscription: s, Channel: c, Kind: s.kind()}
		if one.Kind == CallsURL {
			one.Address = s.Subscriber.Display()
		}
		all.join(one)
		v.steps[s.UID] = one
	}
	return nil
}

// Epoch numbers the table: 1 for the first that was applied.
func (v *View) Epoch() uint64 { return v.epoch }

// Table returns the table that the View indexes.
func (v *View) Table() *Table { return v.table }

// Retains reports whether some channel of the table retains delivered events.
func (v *View) Retains() bool { return v.retains }

// Step returns the step with the UID of a Subscription, nil if there is none.
func (v *View) Step(uid string) *Step { return v.steps[uid] }

// Steps returns all steps, in no particular order.
func (v *View) Steps() iter.Seq[*Step] { return maps.Values(v.steps) }

// ByLog returns the channel whose log is "namespace/name", nil if there is none.
func (v *View) ByLog(log string) *Channel {
	namespace, channel, _ := strings.Cut(log, "/")
	return v.byName[name{namespace, channel}]
}

// Broker returns the Broker whose channel has the log "namespace/name", nil if there is none.
func (v *View) Broker(log string) *Broker { return v.brokers[v.ByLog(log)] }

// ByHost finds the channel that ingress knows by the full host name, nil if
// there is none or it takes no more events.
func (v *View) ByHost(host string) *Channel { return open(v.byHost[host]) }

// ByName finds the channel namespace/name, nil if there is none or it takes no
// more events.
func (v *View) ByName(namespace, channel string) *Channel {
	return open(v.byName[name{namespace, channel}])
}

func open(c *Channel) *Channel {
	if c == nil || c.Draining || c.Closed || c.Trigger != nil {
		return nil
	}
	return c
}

// Release lets go of the View; exactly one for each Hold.
func (v *View) Release() { v.holders.Release() }
