package kafkabackend

import (
	"strconv"
	"strings"
	"time"
)

// rule is a requirement on a topic setting, so that the topic keeps its records.
type rule struct {
	name, want string
	// enough reports whether the given value protects a topic's records at least as well as rule.want does.
	enough func(value string) bool
	// notOnCreate omits the setting when a topic is created. Some hosted services reject the setting, but default to the right value.
	notOnCreate bool
	// exact makes any value other than rule.want wrong, even a safer one such as a longer retention.
	exact bool
}

// holds reports whether a value needs no correction.
func (r *rule) holds(value string) bool { return r.enough(value) && (!r.exact || value == r.want) }

const unlimited = "-1"

// atLeast returns a check that a duration or size is at least the given value. -1 means unlimited.
func atLeast(want string) func(string) bool {
	return func(value string) bool {
		w, _ := strconv.ParseInt(want, 10, 64)
		v, err := strconv.ParseInt(value, 10, 64)
		return err == nil && (v < 0 || (w >= 0 && v >= w))
	}
}

func exactly(want string) func(string) bool {
	return func(value string) bool { return strings.EqualFold(value, want) }
}

func keepFor(d time.Duration) string {
	if d <= 0 {
		return unlimited
	}
	return strconv.FormatInt(d.Milliseconds(), 10)
}

// logRules returns the settings that a topic needs in order to keep records for the given time. They include LogAppendTime, because a
// record with a wrong client timestamp could otherwise expire early.
func logRules(keep time.Duration) []rule {
	ms := keepFor(keep)
	return []rule{
		{name: "cleanup.policy", want: "delete", enough: exactly("delete")},
		{name: retentionTime, want: ms, enough: atLeast(ms)},
		{name: "retention.bytes", want: unlimited, enough: atLeast(unlimited)},
		{name: "message.timestamp.type", want: "LogAppendTime", enough: exactly("LogAppendTime")},
		{name: uncleanElection, want: "false", enough: exactly("false"), notOnCreate: true},
	}
}

const (
	retentionTime = "retention.ms"
	tombstoneAge  = "delete.retention.ms"
	// uncleanElection is the setting that allows a broker to become leader although it lacks confirmed records.
	uncleanElection = "unclean.leader.election.enable"
	// tombstoneRetention is how long tombstones stay in the catalog. A process that falls further behind would miss deletions.
	tombstoneRetention = 24 * time.Hour
)

// catalogRules returns the topic settings that the catalog topic must have.
func catalogRules() []rule {
	return []rule{
		{name: "cleanup.policy", want: "compact", enough: exactly("compact")},
		{name: tombstoneAge, want: keepFor(tombstoneRetention), enough: atLeast(keepFor(tombstoneRetention))},
		{name: uncleanElection, want: "false", enough: exactly("false"), notOnCreate: true},
	}
}

// settingsOf returns the settings with which to create a topic.
func settingsOf(rules []rule) (s []setting) {
	for _, r := range rules {
		if !r.notOnCreate {
			s = append(s, setting{r.name, r.want})
		}
	}
	return s
}

// topicRules is a topic and the rules for it.
type topicRules struct {
	topic string
	log   string // the log's name, or the topic's name for the catalog and fleet topics
	rules []rule
}

// keeps returns the wanted value of retention.ms, or "" if no rule sets it.
func (t *topicRules) keeps() string {
	for _, r := range t.rules {
		if r.name == retentionTime {
			return r.want
		}
	}
	return ""
}

// lacking returns the topics that have to be corrected.
func lacking(topics []topicRules, has map[string]map[string]string) (wrong []topicRules) {
	for _, t := range topics {
		if len(t.lacks(has[t.topic])) > 0 {
			wrong = append(wrong, t)
		}
	}
	return wrong
}

// lacks returns the rules that the given settings violate. It ignores settings that the service does not report.
func (t *topicRules) lacks(has map[string]string) (broken []rule) {
	for _, r := range t.rules {
		if v, ok := has[r.name]; ok && !r.holds(v) {
			broken = append(broken, r)
		}
	}
	return broken
}
