package remover

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Events is the set of a flow's unfinished events. An event counts once even if it has several records, such as one per branch,
// or one in each of two logs while it moves between steps.
type Events map[eventID]bool

type eventID struct{ entry, scope string }

// maxRecords limits how many records one search reads.
const maxRecords = 100_000

var errTooMany = errors.New("too many records to read")

// AddStored adds the events stored for the given groups, including dead letters.
func (e Events) AddStored(ctx context.Context, b backend.Backend, groups []records.Group) error {
	return e.add(ctx, b, groups, func(rec *backend.Delivery) (eventID, bool) {
		run := flow.RecordedRun(rec)
		return eventID{run.Entry, run.Scope}, true
	})
}

// AddInInnerFlows adds the events that the removed channel c has sent into nested flows, and that will come back to c. The search reads a
// limited number of records. If it gives up while e is still empty, it adds a dummy event, so that c does not look drained.
func (e Events) AddInInnerFlows(ctx context.Context, b backend.Backend, t *flow.Table, c *flow.Channel) error {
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
	if err == nil && len(e) == 0 { // scan again: an event may have moved to a log that was already read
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

// IsReturnTo reports whether an event that is in a nested flow will come back to channel c, or to any other step of c's flow.
func IsReturnTo(to flow.Return, c *flow.Channel) bool {
	return slices.ContainsFunc(c.Subscriptions, func(s *flow.Subscription) bool {
		return to.UID == s.UID || to.Flow != "" && to.Flow == s.Part.Flow && to.Namespace == s.Namespace
	})
}

// returnsOf returns a record's stack of return addresses: where its event continues after each nested flow. The signature is not checked,
// since a forged header could only keep a flow from being deleted.
func returnsOf(r *backend.Record) flow.Returns {
	text, _, _ := strings.Cut(flow.HeaderValue(r, flow.ContextHeader), ";")
	fields, _ := url.ParseQuery(text)
	return flow.Returns(fields.Get("returns"))
}

// innerGroups returns the consumer groups of all flows that the steps of c call, directly or indirectly. It skips removed flows.
func innerGroups(t *flow.Table, c *flow.Channel) (groups []records.Group) {
	seen := map[string]bool{"": true}
	var follow func(log string)
	follow = func(log string) {
		if seen[log] {
			return
		}
		seen[log] = true
		at := slices.IndexFunc(t.Channels, func(c *flow.Channel) bool { return c.LogName() == log })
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

// add scans the groups' records, and adds the event of each record that the given function accepts.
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
		var journal join.Survey // tracks which parts still wait for their join; conclusive only after the loop
		parts := make(map[*join.Part]eventID)
		for rec, err := range all {
			if err != nil {
				return err
			}
			if read++; read > maxRecords {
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
