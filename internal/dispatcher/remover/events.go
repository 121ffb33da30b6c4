package remover

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Events is a set of the unfinished events of one flow. An event can have several records: one for each branch, or in two
// logs while it goes from step to step.
type Events map[eventID]bool

type eventID struct{ entry, scope string }

// mostRecords limits how many records one search reads.
const mostRecords = 100_000

var errTooMany = errors.New("too many records to read")

// AddStored adds the events that some groups have, dead letters included.
func (e Events) AddStored(ctx context.Context, b backend.Backend, groups []records.Group) error {
	return e.add(ctx, b, groups, func(rec *backend.Delivery) (eventID, bool) {
		run := flow.RecordedRun(rec)
		return eventID{run.Entry, run.Scope}, true
	})
}

// AddInInnerFlows adds the events that the steps of a removed channel have handed to flows that t still has. Nothing is stored
// for them in the channel, but they will return to it. Inner flows with too many records to read are taken to have one.
func (e Events) AddInInnerFlows(ctx context.Context, b backend.Backend, t *channel.Table, c *channel.Channel) error {
	returning := func(rec *backend.Delivery) (eventID, bool) {
		for returns := returnsOf(&rec.Record); returns != ""; {
			var to flow.Return
			if to, returns = returns.Pop(); IsReturnTo(to, c) {
				return eventID{flow.RecordedRun(rec).Entry, to.Scope}, true
			}
		}
		return eventID{}, false
	}
	groups := innerGroups(t, c)
	err := e.add(ctx, b, groups, returning)
	if err == nil && len(e) == 0 { // one may have moved to a log that was read already
		err = e.add(ctx, b, groups, returning)
	}
	if errors.Is(err, errTooMany) && len(e) == 0 {
		e[eventID{}] = true
	}
	if errors.Is(err, errTooMany) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// IsReturnTo reports whether an event returns to a step of c, or to another step of the same flow.
func IsReturnTo(to flow.Return, c *channel.Channel) bool {
	return slices.ContainsFunc(c.Subscriptions, func(s *channel.Subscription) bool {
		return to.UID == s.UID || to.Flow != "" && to.Flow == s.Part.Flow && to.Namespace == s.Namespace
	})
}

// returnsOf does not check the signature: a forged header can only keep a flow from being deleted.
func returnsOf(r *backend.Record) flow.Returns {
	text, _, _ := strings.Cut(flow.HeaderValue(r, flow.ContextHeader), ";")
	fields, _ := url.ParseQuery(text)
	return flow.Returns(fields.Get("returns"))
}

// innerGroups returns the groups of the flows that the steps of c call, and of the flows that these call, unless they are removed too.
func innerGroups(t *channel.Table, c *channel.Channel) (groups []records.Group) {
	seen := map[string]bool{"": true}
	var follow func(log string)
	follow = func(log string) {
		if seen[log] {
			return
		}
		seen[log] = true
		at := slices.IndexFunc(t.Channels, func(c *channel.Channel) bool { return c.LogName() == log })
		if at < 0 || t.Channels[at].Broker || t.Channels[at].Draining {
			return
		}
		for _, s := range t.Channels[at].Subscriptions {
			groups = append(groups, records.Group{Log: log, Name: s.UID, Partitions: t.Channels[at].Partitions})
			if follow(s.Calls); s.Reply != nil {
				follow(s.Reply.Channel)
			}
		}
	}
	for _, s := range c.Subscriptions {
		follow(s.Calls)
	}
	return groups
}

// add adds the events of the groups' records that choose names.
func (e Events) add(ctx context.Context, b backend.Backend, groups []records.Group, choose func(*backend.Delivery) (eventID, bool)) error {
	sources, err := sidelog.New(ctx, b, nil).Sources(ctx, groups)
	if err != nil {
		return err
	}
	read := 0
	for _, in := range sources {
		all := records.All(ctx, b, in.Name, backend.Position{})
		if in.Purpose == "" {
			all = records.OfGroup(ctx, b, in.Name, in.Group.UID, backend.Position{})
		}
		var journal join.Survey // only its end tells which parts have gone on
		parts := make(map[*join.Part]eventID)
		for rec, err := range all {
			if err != nil {
				return err
			}
			if read++; read > mostRecords {
				return errTooMany
			}
			if journal.SeeMark(&rec.Record) {
				continue
			}
			id, chosen := choose(rec)
			switch part, isPart := join.PartOf(&rec.Record); {
			case !chosen:
			case !isPart || !sidelog.IsJoin(in.Purpose):
				e[id] = true
			case journal.SeePart(&part):
				parts[&part] = id
			}
		}
		for part, id := range parts {
			if journal.Waits(part) {
				e[id] = true
			}
		}
	}
	return nil
}
