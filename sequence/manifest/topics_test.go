package manifest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Kafka settings on a channel that is not on Kafka cause a notice, not an error.
func TestTopicsOfAChannelHaveSettingsOfTheirOwn(t *testing.T) {
	t.Parallel()
	const channel = "apiVersion: messaging.sidestep.dev/v1alpha1\nkind: SidestepChannel\nmetadata: {name: c}\n" +
		"spec: {kafka: {replicationFactor: 3, retention: 72h}}\n---\n" +
		"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {kafka: '{brokers: [\"k:1\"]}', backend: "
	for on, notices := range map[string]int{"kafka": 0, "embedded": 1} {
		set, err := manifest.Parse("a.yaml", []byte(channel+on+"}\n"))
		if err != nil {
			t.Fatal(err)
		}
		table, _, err := set.Table(manifest.TableOptions{UID: uid})
		if err != nil {
			t.Fatal(err)
		}
		if l := table.Channels[0].Log(); l.Replicas != 3 || l.Retention != 72*time.Hour {
			t.Errorf("%s: the log is %+v", on, l)
		}
		if len(set.Notices) != notices || notices > 0 && !strings.Contains(set.Notices.Error(), "a.yaml:4: spec.kafka: has no effect on the backend embedded") {
			t.Errorf("%s: notices are %v", on, set.Notices)
		}
	}
}
