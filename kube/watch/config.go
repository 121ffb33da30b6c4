package watch

import (
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// These are the ConfigMaps that Sidestep reads from the system namespace.
const (
	ConfigName        = "config-sidestep"
	FeaturesName      = "config-features"
	ObservabilityName = "config-observability"
)

// Config decodes config-sidestep or config-observability with the parser for standalone configuration files. A nil cm yields the
// defaults. The error is of type manifest.Problems.
func Config(cm *corev1.ConfigMap) (manifest.Config, error) {
	if cm == nil {
		cm = &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: ConfigName}}
	}
	b, err := json.Marshal(map[string]any{
		"apiVersion": "v1",
		"kind":       "ConfigMap",
		"metadata":   map[string]string{"name": cm.Name},
		"data":       cm.Data,
	})
	if err != nil {
		return manifest.Config{}, fmt.Errorf("read %s: %w", cm.Name, err)
	}
	set, err := manifest.ParseOnCluster(cm.Name, b)
	if err != nil {
		return manifest.Config{}, err
	}
	return set.Config, nil
}
