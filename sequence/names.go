package sequence

import (
	"crypto/md5" // as Knative does; nothing here is secret
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
)

const (
	sequenceInfix  = "-kn-sequence-"
	parallelInfix  = "-kn-parallel"
	filterInfix    = "-kn-parallel-filter-"
	brokerSuffix   = "-kn-broker"
	triggerSuffix  = "-kn-trigger"
	serviceSuffix  = "-kn-channel"
	defaultDomain  = "cluster.local"
	maxNameLength  = 63 // the limit for a Service's name, in bytes
	hashLength     = 32 // an MD5 sum in hexadecimal
	hashedNameHead = maxNameLength - hashLength
)

// ColocateAnnotation, set to "false" on a Service, makes dispatchers call the Service at its own address, never through a sidecar.
const ColocateAnnotation = "sidestep.dev/colocate"

// RouteLabel is set by Knative Serving on the Kubernetes Service that provides a Knative Service's address.
const RouteLabel = "serving.knative.dev/route"

// FlowName returns the flow's name if channel ("namespace/name") is the first channel of a Sequence or Parallel. For any other channel, it
// returns the channel's name.
func FlowName(channel string) string {
	name := channel[strings.IndexByte(channel, '/')+1:]
	return strings.TrimSuffix(strings.TrimSuffix(name, sequenceInfix+"0"), parallelInfix)
}

// ChannelName returns the name shared by the channel and the Subscription of step i. A long name is never shortened.
func (s *Sequence) ChannelName(i int) string {
	return s.Name + sequenceInfix + strconv.Itoa(i)
}

// ChannelName returns the name of the channel in front of all branches.
func (p *Parallel) ChannelName() string { return p.Name + parallelInfix }

// BranchName returns the name of branch i's channel, and of the Subscription that runs its subscriber.
func (p *Parallel) BranchName(i int) string {
	return p.Name + parallelInfix + "-" + strconv.Itoa(i)
}

// FilterName returns the name of the Subscription that runs the filter of branch i.
func (p *Parallel) FilterName(i int) string {
	return p.Name + filterInfix + strconv.Itoa(i)
}

// ChannelName returns the name of the channel that takes the Broker's events.
func (b *Broker) ChannelName() string { return b.Name + brokerSuffix }

// ChannelName returns the name of the channel that takes the Trigger's events.
func (t *Trigger) ChannelName() string { return t.Name + triggerSuffix }

// SourceChannel returns the name of a SidestepSource's channel, and of that channel's only subscription.
func SourceChannel(name string) string { return name + "-kn-source" }

// SinkChannel returns the name of a SidestepSink's channel, and of that channel's only subscription.
func SinkChannel(name string) string { return name + "-kn-sink" }

// Entrances returns the three names that a flow's first channel can have, depending on whether it is a Sequence, Parallel or Broker.
func Entrances(flow string) []string {
	return []string{flow + sequenceInfix + "0", flow + parallelInfix, flow + brokerSuffix}
}

// IsEntrance reports whether a channel is the first of a Sequence, Parallel or Broker, judging by its name.
func IsEntrance(channel string) bool {
	flow, _ := OwnerOf(channel)
	return flow != "" && slices.Contains(Entrances(flow), channel)
}

// OwnerOf returns the name and kind of the Sequence, Parallel, Broker or Trigger that owns a channel, judging by the channel's
// name. Both results are empty if there is no owner. A "namespace/" before the name is kept.
func OwnerOf(channel string) (name, kind string) {
	stem := strings.TrimRight(channel, "0123456789")
	ends := [][2]string{{parallelInfix, ParallelKind}, {brokerSuffix, BrokerKind}, {triggerSuffix, TriggerKind}}
	if stem != channel {
		ends = [][2]string{{sequenceInfix, SequenceKind}, {parallelInfix + "-", ParallelKind}}
	}
	for _, end := range ends {
		if name, ok := strings.CutSuffix(stem, end[0]); ok && name != "" {
			return name, end[1]
		}
	}
	return "", ""
}

// IsInner reports whether a channel lies between two steps of a Sequence, or between the filter and the
// subscriber of a Parallel's branch, judging by its name. Such a channel gets its events from a step.
func IsInner(channel string) bool {
	p := PartOf(channel, channel)
	return p.Flow != "" && !p.Filter && (p.Parallel || p.Number > 0)
}

// Part is a Subscription's role in a Sequence or Parallel. The zero value means that it is in neither.
type Part struct {
	// Flow is the common prefix of the names of all steps or branches.
	Flow string
	// Number is the index of the step or branch.
	Number int
	// Parallel is set for a Subscription in a branch of a Parallel. Filter is also set if the Subscription is the branch's filter.
	Parallel, Filter bool
}

// PartOf returns a Subscription's position in its Sequence or Parallel, judging by the names of the Subscription and its channel.
func PartOf(channel, subscription string) Part {
	at := strings.LastIndexByte(subscription, '-') + 1
	number, err := strconv.Atoi(subscription[at:])
	if err != nil || subscription[at] == '+' {
		return Part{}
	}
	name := subscription[:at]
	if before, ok := strings.CutSuffix(name, filterInfix); ok && channel == before+parallelInfix {
		return Part{Flow: channel, Number: number, Parallel: true, Filter: true}
	}
	before, parallel := strings.CutSuffix(name, parallelInfix+"-")
	if !parallel {
		before = strings.TrimSuffix(name, sequenceInfix)
	}
	if channel != subscription || before == "" || before == name {
		return Part{}
	}
	return Part{Flow: name[:at-1], Number: number, Parallel: parallel}
}

// ServiceName returns the name of a channel's Service.
func ServiceName(channel string) string { return ChildName(channel, serviceSuffix) }

// ChannelOfService is the inverse of ServiceName, and reports whether the Service belongs to a channel. It cannot restore a name
// that ServiceName has shortened.
func ChannelOfService(service string) (channel string, ok bool) {
	return strings.CutSuffix(service, serviceSuffix)
}

// Host returns the host name of a channel's Service in the cluster domain ("" means cluster.local),
// in lower case.
func Host(namespace, channel, domain string) string {
	if domain == "" {
		domain = defaultDomain
	}
	return strings.ToLower(ServiceName(channel) + "." + namespace + ".svc." + domain)
}

// ServiceAt returns the Service that a cluster-local host name refers to, or two empty strings for any other host.
func ServiceAt(host string) (namespace, name string) {
	parts := strings.Split(strings.ToLower(host), ".")
	if len(parts) < 3 || parts[2] != "svc" || parts[0] == "" || parts[1] == "" {
		return "", ""
	}
	return parts[1], parts[0]
}

// ChildName joins a parent's name and a suffix into a name of at most 63 bytes, exactly as kmeta.ChildName of knative.dev/pkg
// does. If the result would be too long, a hash replaces the part that is cut off.
func ChildName(parent, suffix string) string {
	if len(parent)+len(suffix) <= maxNameLength {
		return parent + suffix
	}
	if keep := hashedNameHead - len(suffix); keep > 0 {
		return parent[:keep] + hash(parent) + suffix
	}
	// The suffix is too long to keep in full. Put a hash of both strings between the truncated parent and the truncated suffix.
	name := parent[:min(len(parent), hashedNameHead)] + hash(parent+suffix)
	if room := maxNameLength - len(name); room > 0 {
		name += suffix[:room]
	}
	return strings.TrimRightFunc(name, notAlphanumeric)
}

func hash(s string) string {
	sum := md5.Sum([]byte(s))
	return hex.EncodeToString(sum[:])
}

func notAlphanumeric(r rune) bool {
	return (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
}
