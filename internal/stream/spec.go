// Package stream describes the user's own Kafka topics and JetStream streams, which a SidestepSource reads and a SidestepSink writes.
// Files and clusters share its validation and its status. Package driver has the clients' interfaces, and channel/internal/streams
// runs the clients.
package stream

import (
	"cmp"
	"net"
	"net/url"
	"slices"
	"strings"
)

// The kinds of object.
const (
	SourceKind = "SidestepSource"
	SinkKind   = "SidestepSink"
)

// The values of Source.InitialOffset.
const (
	Earliest = "earliest"
	Latest   = "latest"
)

// BinaryKeyAttribute repeats the partitionkey if that is the base64 form of a record's key. A sink decodes the partitionkey only while
// both are equal, so a step may set another key.
const BinaryKeyAttribute = "binarykey"

// Endpoint names the servers and login of a source or sink. Exactly one of BootstrapServers and URL is set.
type Endpoint struct {
	// Namespace and Name identify the SidestepSource or SidestepSink.
	Namespace, Name  string
	BootstrapServers []string `json:",omitempty"`
	// URL is spec.nats.url. It may list several servers, with commas between them.
	URL string `json:",omitempty"`
	// Secret names the Secret in Namespace that has the login, or is "".
	Secret string `json:",omitempty"`
}

// IsNATS reports whether the servers are NATS servers, and not Kafka brokers.
func (e *Endpoint) IsNATS() bool { return e.URL != "" }

// Servers returns the declared servers as "host:port", in lower case.
func (e *Endpoint) Servers() (all []string) {
	for _, server := range e.BootstrapServers {
		all = append(all, strings.ToLower(server))
	}
	for one := range strings.SplitSeq(e.URL, ",") {
		if u, err := url.Parse(strings.TrimSpace(one)); err == nil && u.Host != "" {
			all = append(all, net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), "4222")))
		}
	}
	return all
}

// Source is the spec of a SidestepSource, without its sink.
type Source struct {
	Endpoint
	Topics []string `json:",omitempty"`
	// Stream and Subjects come from spec.nats. Without Subjects, the whole stream is read.
	Stream   string   `json:",omitempty"`
	Subjects []string `json:",omitempty"`
	// ConsumerGroup may be "": see Group.
	ConsumerGroup string `json:",omitempty"`
	// InitialOffset is where a new group starts. "" means Latest.
	InitialOffset string `json:",omitempty"`
	// Refusal says why the source may not send to its flow, for example because of an EventPolicy. The source then pauses.
	Refusal string `json:",omitempty"`
}

// Group returns the name of the Kafka consumer group, or of the durable JetStream consumer, whose name cannot contain dots.
func (s *Source) Group() string {
	if s.IsNATS() {
		return cmp.Or(s.ConsumerGroup, "sidestep-source_"+s.Namespace+"_"+s.Name)
	}
	return cmp.Or(s.ConsumerGroup, "sidestep-source."+s.Namespace+"."+s.Name)
}

// SharesOffsets reports whether both sources commit the same offsets, so that each would skip records that only the other has stored.
func (s *Source) SharesOffsets(other *Source) bool {
	return (s.ConsumerGroup != "" || other.ConsumerGroup != "") && s.Group() == other.Group() &&
		(s.IsNATS() && s.Stream == other.Stream || overlap(s.Topics, other.Topics)) && overlap(s.Servers(), other.Servers())
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// String names what the source reads, such as "topic orders".
func (s *Source) String() string {
	if s.IsNATS() {
		return "stream " + s.Stream
	}
	return "topic " + strings.Join(s.Topics, ", ")
}

// Sink is the spec of a SidestepSink.
type Sink struct {
	Endpoint
	Topic string `json:",omitempty"`
	// Subject is spec.nats.subject.
	Subject string `json:",omitempty"`
}

// String names what the sink writes, such as "topic bills".
func (s *Sink) String() string {
	if s.IsNATS() {
		return "subject " + s.Subject
	}
	return "topic " + s.Topic
}

// Feeds reports whether the source reads what s writes, as far as their specs tell.
func (s *Sink) Feeds(source *Source) bool {
	if !overlap(s.Servers(), source.Servers()) {
		return false
	}
	return slices.Contains(source.Topics, s.Topic) ||
		slices.ContainsFunc(source.Subjects, func(filter string) bool { return matchesSubject(filter, s.Subject) })
}

func matchesSubject(filter, subject string) bool {
	want, got := strings.Split(filter, "."), strings.Split(subject, ".")
	for i, token := range want[:min(len(want), len(got))] {
		if token == ">" {
			return true
		}
		if token != "*" && token != got[i] {
			return false
		}
	}
	return len(want) == len(got)
}
