package stream

import (
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// MaxList limits the servers, topics and subjects of one object.
const MaxList = 64

const maxNameBytes = 249 // Kafka's limit for a topic

// Mistake is an invalid field of a spec.
type Mistake struct {
	// Field is the path beneath spec, such as "nats.url".
	Field, Message string
}

func (m Mistake) Error() string { return "spec." + m.Field + ": " + m.Message }

type nameRule struct {
	pattern *regexp.Regexp
	want    string
}

var (
	kafkaName     = nameRule{regexp.MustCompile(`^[\w.-]+$`), "one name of letters, digits, '.', '_' and '-'"}
	kafkaGroup    = nameRule{regexp.MustCompile(`^[^\s\pC]+$`), "a name without spaces"}
	natsName      = nameRule{regexp.MustCompile(`^[^\s\pC.*>/\\]+$`), "a name without spaces, dots, slashes and wildcards"}
	subject       = nameRule{regexp.MustCompile(`^[^\s\pC.*>$][^\s\pC.*>]*(\.[^\s\pC.*>]+)*$`), "a subject such as bills.new, without wildcards or a leading $"}
	subjectFilter = nameRule{regexp.MustCompile(`^(([^\s\pC.*>]+|\*)\.)*([^\s\pC.*>]+|[*>])$`), "a subject such as orders.new or orders.>"}
	hostName      = regexp.MustCompile(`^[\w.:-]{1,253}$`)
)

type mistakes []Mistake

func (m *mistakes) addIf(wrong bool, field, format string, args ...any) {
	if wrong {
		*m = append(*m, Mistake{field, fmt.Sprintf(format, args...)})
	}
}

// names checks a required field that has one name, or a list of names.
func (m *mistakes) names(field string, rule nameRule, names ...string) {
	if len(names) == 0 || len(names) == 1 && names[0] == "" {
		m.addIf(true, field, "is required")
		return
	}
	m.addIf(len(names) > MaxList, field, "has %d entries: want at most %d", len(names), MaxList)
	for i, name := range names[:min(len(names), MaxList)] {
		m.addIf(!rule.pattern.MatchString(name), field, "want %s, got %.80q", rule.want, name)
		m.addIf(len(name) > maxNameBytes, field, "want at most %d bytes, got %d", maxNameBytes, len(name))
		m.addIf(slices.Contains(names[:i], name), field, "has %.80q twice", name)
		m.addIf(IsReserved(name), field, "%.80q is reserved for the data of Sidestep or of the server: use another name", name)
	}
}

// endpoint checks the servers. It reports whether they tell Kafka from NATS, which the other checks need to know.
func (m *mistakes) endpoint(e *Endpoint, hasNATS bool) bool {
	if hasKafka := len(e.BootstrapServers) > 0; hasKafka == (hasNATS || e.IsNATS()) {
		m.addIf(true, "bootstrapServers", "want either bootstrapServers, for Kafka, or nats")
		return false
	} else if !hasKafka && !e.IsNATS() {
		m.addIf(true, "nats.url", "is required")
		return false
	}
	// The messages do not quote an address, because it may contain a password.
	m.addIf(len(e.BootstrapServers) > MaxList || slices.ContainsFunc(e.BootstrapServers, isBadServer), "bootstrapServers",
		"want a list of up to %d servers as HOST:PORT, such as [kafka-0:9092, kafka-1:9092]", MaxList)
	urls := strings.Split(e.URL, ",")
	m.addIf(e.IsNATS() && (len(urls) > MaxList || slices.ContainsFunc(urls, isBadURL) || slices.ContainsFunc(e.Servers(), isBadServer)), "nats.url",
		"want nats://HOST:PORT or tls://HOST:PORT, or several with commas between them; a login belongs in the Secret of spec.auth")
	return true
}

func isBadServer(server string) bool {
	host, port, _ := net.SplitHostPort(server)
	number, err := strconv.ParseUint(port, 10, 16)
	return err != nil || number == 0 || !hostName.MatchString(host)
}

func isBadURL(text string) bool {
	text = strings.TrimSuffix(strings.TrimSpace(text), "/")
	u, err := url.Parse(text)
	return err != nil || u.Host == "" || text != "nats://"+u.Host && text != "tls://"+u.Host
}

// Validate returns all mistakes in s.
func (s *Source) Validate() []Mistake {
	var m mistakes
	switch {
	case !m.endpoint(&s.Endpoint, s.Stream != "" || len(s.Subjects) > 0):
	case s.IsNATS():
		m.addIf(len(s.Topics) > 0, "topics", "is for Kafka: use nats.stream and nats.subjects")
		m.names("nats.stream", natsName, s.Stream)
		m.names("consumerGroup", natsName, s.Group())
		if len(s.Subjects) > 0 {
			m.names("nats.subjects", subjectFilter, s.Subjects...)
		}
	default:
		m.names("topics", kafkaName, s.Topics...)
		m.names("consumerGroup", kafkaGroup, s.Group())
	}
	own := "sidestep-source." + s.Namespace + "."
	group := strings.ReplaceAll(s.Group(), "_", ".")
	m.addIf(strings.HasPrefix(group, "sidestep-source.") && !strings.HasPrefix(group, own), "consumerGroup",
		"%.80q is reserved for a source of another namespace: use another name", s.ConsumerGroup)
	m.addIf(!slices.Contains([]string{"", Earliest, Latest}, s.InitialOffset), "initialOffset", "want earliest or latest, got %.80q", s.InitialOffset)
	return m
}

// Validate returns all mistakes in s.
func (s *Sink) Validate() []Mistake {
	var m mistakes
	switch {
	case !m.endpoint(&s.Endpoint, s.Subject != ""):
	case s.IsNATS():
		m.addIf(s.Topic != "", "topic", "is for Kafka: use nats.subject")
		m.names("nats.subject", subject, s.Subject)
	default:
		m.names("topic", kafkaName, s.Topic)
	}
	return m
}
