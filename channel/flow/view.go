package flow

import (
	"fmt"
	"iter"
	"maps"
	"strings"
	"sync"
)

// View is a Table prepared for fast lookups. Each publish or delivery uses one View from start to finish; see Tables.
type View struct {
	epoch   uint64
	table   *Table
	byHost  map[string]*Channel
	byName  map[name]*Channel
	steps   map[string]*Step // keyed by Subscription.UID
	brokers map[*Channel]*Broker
	rows    rows
	sources []*Step // without the removed sources
	retains bool    // some channel retains delivered events

	behindApproval map[*Channel]bool
	heldView       func() *View

	holders Holders
	held    []*Step // steps that may still be in use after the View was replaced; guarded by Tables.mu
}

type name struct{ namespace, name string }

// NewView indexes t. The map holds, by UID, the errors of steps that are paused because their dead letter storage is full.
// NewView rejects a table in which two objects have the same name, because routing would then depend on map order.
func NewView(epoch uint64, t *Table, full map[string]error) (*View, error) {
	return newView(epoch, t, full, nil)
}

// Next is like NewView, for the table that succeeds v's. The flows' version histories are carried over.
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
			// This step calls a flow that cannot return an answer. Make the step just forward its events to that flow, which ends the
			// calling flow here.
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
		if s.Source != nil && !c.Draining && !c.Closed {
			v.sources = append(v.sources, one)
		}
		all.join(one)
		v.steps[s.UID] = one
	}
	return nil
}

// Epoch returns the table's sequence number. The first applied table has epoch 1.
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

// ByHost returns the channel with the given full host name, or nil if there is none or it is closed to external events.
func (v *View) ByHost(host string) *Channel { return open(v.byHost[host]) }

// ByName returns the channel namespace/name, or nil if there is none or it is closed to external events.
func (v *View) ByName(namespace, channel string) *Channel {
	return open(v.byName[name{namespace, channel}])
}

func open(c *Channel) *Channel {
	if c == nil || c.Draining || c.Closed || c.Trigger != nil || c.IsSource() {
		return nil
	}
	return c
}

// Release releases the View. Call it exactly once for each Hold.
func (v *View) Release() { v.holders.Release() }
