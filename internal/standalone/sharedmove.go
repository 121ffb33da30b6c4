package standalone

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Processes with the same --key use the same logs, but cannot talk to each other. When one of them moves a namespace to a new backend, it
// tells the others by leaving a marker, called a tombstone, on the old backend. It does so before it blocks writes to any of the logs.
//
// No process creates the namespace's logs on a backend that has the tombstone. A process whose files still name that backend is "behind":
// it neither accepts nor delivers the namespace's events. The tombstone is deleted only if the namespace moves back.

// tombstoneLog is the parent of all tombstones. A tombstone is an empty side log that says that a namespace has moved off this
// backend. Side logs are used because one request lists them all.
const tombstoneLog = stateLogs + "moved"

// tombstones lists the markers found on each backend. A marker says that a namespace's logs have moved to another backend.
type tombstones struct {
	state *state
	names map[string][]string // tombstone names, keyed by backend ID
	errs  map[string]error    // errors from listing the tombstones, keyed by backend ID
}

// tombstoneOf returns the name of the empty log that marks a namespace as moved to another backend. The name depends on the signing key, so
// the marker does not affect processes with another key.
func (s *state) tombstoneOf(namespace string) string {
	return backend.SideLog(tombstoneLog, s.newUID("moved/"+namespace), backend.FlagPrefix+"moved")
}

func (t *tombstones) has(id, namespace string) bool {
	return len(t.names[id]) > 0 && slices.Contains(t.names[id], t.state.tombstoneOf(namespace))
}

// err returns an error if the tombstones of any of the given backends could not be listed.
func (t *tombstones) err(ids ...string) error {
	for _, id := range ids {
		if err := t.errs[id]; err != nil {
			return fmt.Errorf("ask backend %s which logs have moved: %w", id, err)
		}
	}
	return nil
}

func (b *brokers) isShared(id string) bool {
	return b.state.shared != nil && id != "" && id != manifest.BackendEmbedded
}

func (b *brokers) listTombstones(ctx context.Context, ids []string) *tombstones {
	t := &tombstones{state: b.state, names: make(map[string][]string), errs: make(map[string]error)}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		switch m := b.swap.Member(id); {
		case !b.isShared(id):
		case m == nil:
			t.errs[id] = backend.ErrUnavailable
		default:
			all, err := sideLogs(ctx, m)
			t.names[id], t.errs[id] = slices.DeleteFunc(all, func(name string) bool { return !strings.HasPrefix(name, tombstoneLog) }), err
		}
	}
	return t
}

// hasLeft reports whether the log's namespace has been moved off the given backend. It implements swapbackend.Config.Left.
func (b *brokers) hasLeft(ctx context.Context, log, id string) (bool, error) {
	// Fast path: if tombstoneLog does not exist, no namespace has moved off this backend. IsOrdered is just a cheap existence check.
	if m, ok := b.swap.Member(id).(backend.OrderTeller); ok && b.isShared(id) {
		if _, err := m.IsOrdered(ctx, tombstoneLog); err != nil {
			return false, backend.IgnoreNotFound(err)
		}
	}
	namespace, _, _ := strings.Cut(log, "/")
	t := b.listTombstones(ctx, []string{id})
	return t.has(id, namespace), t.err(id)
}

// step advances a log's move to another backend by one stage. It wraps swapbackend.Backend.Step, and handles the cases in which other
// processes have moved the log first.
func (b *brokers) step(ctx context.Context, m *move, t *tombstones) (swapbackend.Place, error) {
	p := b.swap.Place(m.log.Name)
	if err := t.err(p.All()...); err != nil {
		return p, err
	}
	if err := b.markPayloadsElsewhere(ctx, p.Next, m.stores, t); err != nil {
		return p, err
	}
	left := t.has(p.Home, m.namespace)
	switch {
	case len(p.Former) > 0 && left && !t.has(p.Former[0], m.namespace):
		// While we were moving the log from A to B, other processes finished that move and moved it back. Follow them back to A.
		p.Home, p.Former = p.Former[0], append(slices.Clone(p.Former[1:]), p.Home)
		return p, nil
	case t.has(p.Next, m.namespace): // Cancel the move, because other processes have already moved the log off its target again.
		p.Next = ""
		return p, nil
	case p.Next != "" && left: // Go on without waiting for swap.Joined, as the log may already be deleted on p.Home.
		return b.swap.Step(ctx, m.log, m.groups, m.to)
	case !p.Moving() && t.err(m.to) != nil:
		return p, t.err(m.to)
	case !p.Moving() && t.has(m.to, m.namespace):
		if left || m.waitsToReturn {
			return p, nil
		}
		return p, b.swap.Forget(ctx, b.state.tombstoneOf(m.namespace), m.to)
	case !p.Moving() && left: // Start the move by hand, because swap.Step would recreate the log on the backend that it has left.
		p.Next = m.to
		return p, b.swap.Prepare(ctx, m.log, m.groups, m.to)
	case !b.swap.Joined(m.log.Name):
		return p, nil
	case p.Next != "" && b.isShared(p.Home):
		if err := b.leaveTombstone(ctx, p.Home, m.namespace); err != nil {
			return p, err
		}
	}
	for _, group := range m.paused {
		if err := b.swap.CarryHeld(ctx, m.log, group, channel.HeldPurpose); err != nil {
			return p, err
		}
	}
	return b.swap.Step(ctx, m.log, m.groups, m.to)
}

func (b *brokers) leaveTombstone(ctx context.Context, id, namespace string) error {
	_, err, _ := b.leaving.Do(id+"/"+namespace, func() (any, error) {
		if err := b.swap.Prepare(ctx, backend.Log{Name: tombstoneLog}, nil, id); err != nil {
			return nil, err
		}
		return nil, b.swap.Prepare(ctx, backend.Log{Name: b.state.tombstoneOf(namespace)}, nil, id)
	})
	return err
}

// heedTombstones keeps us from undoing another process's move. If a namespace was moved from backend A to B while our files still say A, we
// would try to move it back. Instead, we stop serving that namespace, and leave it out of the returned moves.
func (b *brokers) heedTombstones(ctx context.Context, moves []*move) ([]*move, *tombstones) {
	if b.state.shared == nil {
		return moves, new(tombstones)
	}
	homes := b.homes.Load()
	ids := homes.IDs()
	for _, m := range moves {
		ids = append(append(ids, m.to), b.swap.Place(m.log.Name).All()...)
	}
	t := b.listTombstones(ctx, ids)
	current, leaving := make(map[string]bool), make(map[string]bool) // keyed by namespace
	for _, m := range moves {
		all := b.swap.Place(m.log.Name).All()
		current[m.namespace] = current[m.namespace] || !t.has(all[len(all)-1], m.namespace)
		leaving[m.namespace] = leaving[m.namespace] || slices.Contains(all[:len(all)-1], m.to)
	}
	l := b.reconciler
	l.mu.Lock()
	defer l.mu.Unlock()
	behind := make(map[string]bool)
	for _, c := range b.state.Table.Channels {
		ns, home := c.Namespace, homes.Of(c.Namespace)
		if t.has(home, ns) && !current[ns] || t.errs[home] != nil && b.state.behind[ns] {
			behind[ns] = true
		}
	}
	if err := b.setBehind(behind); err != nil && ctx.Err() == nil {
		b.logger.Error("cannot follow a move that another process has made; trying again", "error", err)
	}
	for _, m := range moves {
		m.waitsToReturn = leaving[m.namespace]
	}
	return slices.DeleteFunc(moves, func(m *move) bool { return behind[m.namespace] }), t
}

// setBehind records which namespaces other processes have moved to another backend, and stops serving them here. The caller holds the
// reconciler's lock.
func (b *brokers) setBehind(behind map[string]bool) error {
	before := b.state.behind
	if maps.Equal(before, behind) {
		return nil
	}
	b.state.behind = behind
	if _, err := b.reconciler.dispatcher.Apply(b.state.served(&b.state.Table)); err != nil {
		b.state.behind = before
		return err
	}
	if b.behind.Store(int64(len(behind))); len(behind) > 0 {
		b.logger.Warn("this process is behind: logs have moved to another backend, and it neither accepts nor delivers their events "+
			"until its config-sidestep names that backend", "namespaces", slices.Sorted(maps.Keys(behind)))
	}
	return nil
}

// markBehind disables a namespace's channels in t after other processes have moved the namespace to another backend. The channels refuse
// new events. Their subscriptions are paused, which nacks the records that they have fetched, so that the move can finish.
func (s *state) markBehind(t *channel.Table) {
	for i, c := range t.Channels {
		if !s.behind[c.Namespace] {
			continue
		}
		c = clone(c)
		c.Moved = true
		for k, sub := range c.Subscriptions {
			paused := *sub
			paused.Paused, c.Subscriptions[k] = true, &paused
		}
		// Set Refuses only on a flow's first channel. On a later channel, the engine would take it for a half-applied edit of the flow.
		if t.Channels[i] = c; !sequence.IsInner(c.Name) {
			c.Refuses = flows.ErrLogMoved.Error()
		}
	}
}

// ensureUnmoved calls ensure to create the channels' logs and groups. It leaves out channels that have moved to another backend, so that
// their old logs are not recreated. Those channels go to ensureGroups instead. The caller holds the reconciler's lock.
func (b *brokers) ensureUnmoved(ctx context.Context, channels []*channel.Channel, ensure func([]*channel.Channel) error) error {
	channels = slices.DeleteFunc(slices.Clone(channels), func(c *channel.Channel) bool { return b.state.isHeld(c.LogName()) })
	var ids []string
	for _, c := range channels {
		p := b.swap.Place(c.LogName())
		ids = append(ids, p.Home, p.Next)
	}
	t := b.listTombstones(ctx, ids)
	if err := t.err(ids...); err != nil {
		return err
	}
	var unmoved []*channel.Channel
	for _, c := range channels {
		if p := b.swap.Place(c.LogName()); !t.has(p.Home, c.Namespace) && !t.has(p.Next, c.Namespace) {
			unmoved = append(unmoved, c)
		} else if err := b.ensureGroups(ctx, c, p, t); err != nil {
			return err
		}
	}
	return ensure(unmoved) // Safe even if a namespace has moved since the check above, because b.hasLeft detects that.
}

func (b *brokers) ensureGroups(ctx context.Context, c *channel.Channel, p swapbackend.Place, t *tombstones) error {
	log := c.Log()
	log.Groups = b.state.groupsToCreate(c)
	if p.Next != "" && !t.has(p.Next, c.Namespace) {
		if err := b.swap.Prepare(ctx, log, nil, p.Next); err != nil {
			return err
		}
	}
	for _, g := range log.Groups.All() {
		if err := backend.IgnoreNotFound(b.swap.EnsureGroup(ctx, log.Name, g)); err != nil {
			return err
		}
	}
	return nil
}
