package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestKnativesSourceGetsAHintAndAnUnsyncedStoreAWarning(t *testing.T) {
	const ours = "---\napiVersion: messaging.sidestep.dev/v1alpha1\nmetadata: {name: a}\n"
	objects := "{apiVersion: sources.knative.dev/v1, kind: KafkaSource, metadata: {name: a}}\n" +
		ours + "kind: SidestepSink\nspec: {bootstrapServers: ['k:1'], topic: b}\n" +
		ours + "kind: SidestepSource\nspec: {bootstrapServers: ['k:1'], topics: [a], " +
		"sink: {ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepSink, name: a}}}\n"
	for nats, warns := range map[string]bool{"sync: 2m": true, "storage: memory": true, "sync: always": false} {
		config := "{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {nats: '" + nats + "'}}"
		set, err := loadFolder(t, manifest.Loader{}, map[string]string{"a.yaml": objects, "b.yaml": config})
		if err != nil {
			t.Fatal(err)
		}
		if set.String() != "1 source, 1 sink" || !strings.Contains(fmt.Sprint(set.Notices), "write a SidestepSource") ||
			strings.Contains(fmt.Sprint(set.Traps()), "power cut") != warns {
			t.Errorf("with %s: %v; %v; %v", nats, set, set.Notices, set.Traps())
		}
	}
}
