package kafkabackend

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/describegroups"
	"github.com/segmentio/kafka-go/protocol/listgroups"
	"github.com/segmentio/kafka-go/protocol/offsetfetch"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Other programs may read our topics with their own groups, of any kind. Records that they have not read yet are not deleted:
//
//	the group has committed an offset in the topic   records from that offset on are kept
//	it reads the topic, but has not committed yet    all records are kept, with a warning
//	we cannot fully inspect it                       all records are kept, with a warning
//	it is a share group that nobody uses any more    it is treated like any other group, with a warning
//	none of these                                    it does not read this topic, and is ignored

// clusterDescribe is the authorized-operations bit for Describe on the cluster, which is needed to list all groups.
const clusterDescribe = 1 << 8

var (
	errGroupsHidden = errors.New("consumer groups of others may be hidden from us, and what they have not read must stay; " +
		"allow Describe on the cluster and on all groups, or set settled: keep")
	errTopicsHidden = errors.New("it reads topics that are hidden from us, maybe also ours, and what it has not read must stay; " +
		"allow Describe on all topics, or set settled: keep")
	errRebalancing = errors.New("what it reads is not known while its members change")
	errNoPosition  = errors.New("it reads a log, and has committed no position in a partition of it; have it commit, or set settled: keep")
	errUnused      = errors.New("it has read a log, has no members that do so now, and brokers keep its position for ever; delete it if it is over")
)

// otherGroup is a group of another program.
type otherGroup struct {
	coordinator *transport.Broker
	id          string
	kind        string // the group's protocol type
}

// limitByOtherGroups keeps us from deleting records that other programs' consumer groups have not read. The map "upto" holds the offset up
// to which we plan to delete in each partition. The function lowers each offset to that of the slowest group. If it cannot tell how far a
// group has read, it removes the partition from the map.
//
// It returns the topics that we cannot clean up, because a group's offset is unknown or an abandoned share group holds their records back.
// The error describes the first such group.
func (b *Backend) limitByOtherGroups(ctx context.Context, upto map[transport.Partition]int64) (unsure map[string]bool, why error) {
	unsure = make(map[string]bool)
	others, err := b.otherGroups(ctx)
	if err != nil {
		for p := range upto {
			unsure[p.Topic] = true
		}
		clear(upto)
		return unsure, err
	}
	for _, g := range others {
		topics, err := g.limit(ctx, upto)
		maps.Copy(unsure, topics)
		if err != nil && why == nil {
			why = fmt.Errorf("group %s of another program: %w", g.id, err)
		}
	}
	return unsure, why
}

// otherGroups returns the groups of other programs.
func (b *Backend) otherGroups(ctx context.Context) (all []otherGroup, err error) {
	allowed, err := b.cluster.AllowedOperations(ctx)
	if err != nil {
		return nil, err
	}
	if allowed < 0 || allowed&clusterDescribe == 0 {
		return nil, errGroupsHidden
	}
	coordinators, err := b.cluster.Coordinators(ctx)
	if err != nil {
		return nil, fmt.Errorf("look for the groups of others: %w", err)
	}
	for _, at := range coordinators {
		answer, err := at.Call(ctx, &listgroups.Request{})
		if err != nil {
			// Each broker lists only the groups that it coordinates, so we need an answer from all of them. Otherwise we could delete
			// records that a group still needs.
			return nil, fmt.Errorf("look for the groups of others: %w", err)
		}
		l, _ := answer.(*listgroups.Response)
		if err := transport.ErrorOf(l.ErrorCode); err != nil {
			return nil, fmt.Errorf("look for the groups of others: %w", err)
		}
		for _, g := range l.Groups {
			if !isOurGroup(b.config.Prefix, g.GroupID) {
				all = append(all, otherGroup{at, g.GroupID, g.ProtocolType})
			}
		}
	}
	return all, nil
}

// isOurGroup reports whether a consumer group's name has the form that this backend generates: prefix, name and random ID. It
// checks only the form, so it also recognizes our deleted groups.
func isOurGroup(prefix, group string) bool {
	rest, ok := strings.CutPrefix(group, prefix+".")
	dot := strings.LastIndexByte(rest, '.')
	if !ok || dot < 0 {
		return false
	}
	id := rest[dot+1:]
	if first, partition := parsePartitionGroupID(id); partition > 0 && len(id) == len(partitionGroupID(first, partition)) {
		id = first
	}
	return len(id) == len(newID()) && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz234567") == ""
}

// limit lowers the offsets up to which we plan to delete, so that the records which g has not read are kept. It returns the topics whose
// cleanup is stuck because of g, and the reason.
func (g *otherGroup) limit(ctx context.Context, upto map[transport.Partition]int64) (unsure map[string]bool, why error) {
	at, why := g.positions(ctx)
	has := make(map[string]bool) // topics in which the group has a position
	for p := range at {
		has[p.Topic] = true
	}
	without := false
	for p := range upto {
		without = without || !has[p.Topic]
	}
	var members []byte
	if why == nil && (without || g.kind == kindShare && len(at) > 0) {
		members, why = g.describe(ctx)
	}
	hidden := why != nil
	unsure = make(map[string]bool)
	for p, offset := range upto {
		read := !hidden && bytes.Contains(members, []byte(p.Topic))
		o, committed := at[p]
		switch {
		case committed && o >= 0:
			upto[p] = min(offset, o)
		case has[p.Topic] || read || hidden:
			delete(upto, p)
		}
		switch {
		case hidden && !has[p.Topic]:
			unsure[p.Topic] = true
		case (read || has[p.Topic]) && !committed && offset > 0:
			unsure[p.Topic], why = true, cmp.Or(why, errNoPosition)
		case g.kind == kindShare && has[p.Topic] && !hidden && !read && upto[p] < offset:
			unsure[p.Topic], why = true, errUnused
		}
	}
	if len(unsure) == 0 {
		why = nil
	}
	return unsure, why
}

// positions returns the group's first unacked offset in each partition, or a negative offset if it has not started there.
func (g *otherGroup) positions(ctx context.Context) (map[transport.Partition]int64, error) {
	if g.kind == kindShare {
		at, err := g.coordinator.ShareGroupOffsets(ctx, g.id)
		if errors.Is(err, kafka.GroupIdNotFound) {
			return nil, nil // the group was just deleted
		}
		return at, err
	}
	return offsetsOf(ctx, g.coordinator, g.id)
}

// offsetsOf returns all committed positions of a group.
func offsetsOf(ctx context.Context, coordinator *transport.Broker, group string) (map[transport.Partition]int64, error) {
	answer, err := coordinator.Call(ctx, &offsetfetch.Request{GroupID: group})
	if err != nil {
		return nil, err
	}
	o, _ := answer.(*offsetfetch.Response)
	if err := transport.ErrorOf(o.ErrorCode); err != nil {
		return nil, err
	}
	at := make(map[transport.Partition]int64)
	for _, t := range o.Topics {
		for _, p := range t.Partitions {
			if err := transport.ErrorOf(p.ErrorCode); err != nil {
				return nil, err
			}
			if p.CommittedOffset >= 0 {
				at[transport.Partition{Topic: t.Name, Index: p.PartitionIndex}] = p.CommittedOffset
			}
		}
	}
	return at, nil
}

// describe returns the metadata and assignments of the group's members, which contain the names of the topics that they read. It
// retries during a rebalance, which is usually short.
func (g *otherGroup) describe(ctx context.Context) (description []byte, err error) {
	for range 10 {
		if description, err = g.describeNow(ctx); !errors.Is(err, errRebalancing) {
			break
		}
		select {
		case <-time.After(rebalancePause):
		case <-ctx.Done():
			return nil, transport.ContextError(ctx)
		}
	}
	return description, err
}

// rebalancePause is the delay between attempts to describe a rebalancing group.
const rebalancePause = 500 * time.Millisecond

func (g *otherGroup) describeNow(ctx context.Context) (description []byte, err error) {
	answer, err := g.coordinator.Call(ctx, &describegroups.Request{Groups: []string{g.id}})
	if err != nil {
		return nil, err
	}
	d, _ := answer.(*describegroups.Response)
	for i := range d.Groups {
		c := &d.Groups[i]
		err := transport.ErrorOf(c.ErrorCode)
		if errors.Is(err, kafka.GroupIdNotFound) || err == nil && c.GroupState == "Dead" {
			return g.describeNewer(ctx)
		}
		if err != nil {
			return nil, err
		}
		for _, m := range c.Members {
			if len(m.MemberMetadata) == 0 {
				return nil, errRebalancing
			}
			description = append(append(description, m.MemberMetadata...), m.MemberAssignment...)
		}
	}
	return description, nil
}

const kindShare = "share"

// describeRequests maps a group's protocol type to its specific describe request.
var describeRequests = map[string]int16{
	"consumer": transport.DescribeConsumerGroup, kindShare: transport.DescribeShareGroup, "streams": transport.DescribeStreamsGroup,
}

// describeNewer describes a group of a newer protocol, which the classic DescribeGroups request does not find.
func (g *otherGroup) describeNewer(ctx context.Context) ([]byte, error) {
	description, err := g.coordinator.DescribeGroup(ctx, describeRequests[g.kind], g.id)
	switch {
	case errors.Is(err, transport.ErrNoSuchRequest), errors.Is(err, kafka.GroupIdNotFound):
		// The group must have just been deleted. Our caller did not find it among the classic groups, and it is not a newer kind of group
		// either. (ErrNoSuchRequest means that the broker is too old to have newer kinds.)
		return nil, nil
	case errors.Is(err, kafka.TopicAuthorizationFailed):
		return nil, errTopicsHidden
	}
	return description, err
}
