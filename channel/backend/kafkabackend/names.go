package kafkabackend

import (
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A Kafka topic name has at most 249 letters, digits, '.', '_' and '-'. Two names must not differ only in '.' versus '_'.

// maxNameLength limits the length of a log's namespace or name within a topic's name.
const maxNameLength = 63

func checkTemplate(t string) error {
	if t == "" {
		return nil
	}
	plain := strings.NewReplacer("{namespace}", "", "{name}", "", "{id}", "").Replace(t)
	if strings.Trim(plain, letters+"._") != "" {
		return fmt.Errorf("kafka: topic template %q: beside {namespace}, {name} and {id} it may have letters, digits, '.', '_' and '-'", t)
	}
	if !strings.Contains(t, "{id}") {
		return fmt.Errorf("kafka: topic template %q: {id} is missing, so that a log made again would be given the records of the former one", t)
	}
	if len(render(t, strings.Repeat("n", maxNameLength+1), strings.Repeat("n", maxNameLength+1), newID())) > 249 {
		return fmt.Errorf("kafka: topic template %q: names would exceed 249 characters", t)
	}
	return nil
}

func render(template, namespace, name, id string) string {
	return strings.NewReplacer("{namespace}", fit(namespace), "{name}", fit(name), "{id}", id).Replace(template)
}

// topicOf returns the name of a new log's topic. The name lets people recognize the log, and the id
// makes it unique. For a side log it includes the log, group and purpose:
//
//	default/greet-0//6ba7b810-9dad-.../retry-1m   sidestep.default.greet-0-6ba7b810-retry-1m.{id}
func topicOf(template, log, id string) string {
	if of, group, purpose, ok := backend.ParseSideLog(log); ok {
		rest := "-" + group[:min(len(group), 8)] + "-" + purpose[:min(len(purpose), 24)]
		namespace, name, parted := strings.Cut(of, "/")
		if !parted {
			namespace, name = "", of
		}
		return render(template, namespace, name[:min(len(name), maxNameLength-len(rest))]+rest, id)
	}
	namespace, name, ok := strings.Cut(log, "/")
	if !ok {
		namespace, name = "", log
	}
	return render(template, namespace, name, id)
}

// fit shortens s and replaces characters that a topic's name cannot have.
func fit(s string) string {
	b := []byte(s[:min(len(s), maxNameLength)])
	for i, c := range b {
		if !strings.ContainsRune(letters, rune(c)) || c >= 0x80 {
			b[i] = '-'
		}
	}
	return string(b)
}

// newID returns a unique ID for a log, group or process: 26 random letters and digits.
func newID() string { return strings.ToLower(rand.Text()) }

// groupOf returns the name of the Kafka consumer group under which g's offsets are committed. g.Group is the subscription's UID.
func (b *Backend) groupOf(g *groupEntry) string {
	return b.config.Prefix + "." + g.Group + "." + g.ID
}
