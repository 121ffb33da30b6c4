package clusterbackends

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// StateName is the name of the ConfigMap that holds the configuration in effect. Only the controller writes it. It gives all
// processes the same configuration, even if they start while config-sidestep is invalid or names an unreachable server. The
// placement of each channel's log is stored separately, in the channel's status.
const StateName = "sidestep-state"

// stateKey is the ConfigMap key that holds the State, and stateVersion is the version of its format.
const (
	stateKey     = "state"
	stateVersion = 1
)

// State is the configuration that is in effect.
type State struct {
	Version int `json:"version"`
	// Config is the latest version of config-sidestep whose backends and payload store could be opened.
	Config manifest.Config `json:"config"`
	// Homes says which backend should store each namespace's logs. New logs are created there, and existing logs are moved there.
	Homes backends.Homes `json:"homes"`
	// Wanted is set while a change to config-sidestep cannot be applied. It names the requested backends, and is used only for a metric.
	Wanted *backends.Homes `json:"wanted,omitempty"`
	// Backends holds the backends in Config and any earlier backends that still have logs, keyed by ID.
	Backends map[string]backends.Spec `json:"backends"`
	// ClaimStores holds the URLs of the stores for large event payloads: the current store first, then earlier ones that may still have
	// payloads. ClaimSecrets names each store's Secret, if it has one.
	ClaimStores  []string          `json:"claimStores"`
	ClaimSecrets map[string]string `json:"claimSecrets,omitempty"`
}

// Empty reports whether no configuration has taken effect yet.
func (s *State) Empty() bool { return s.Version == 0 }

// Clone copies s and its maps.
func (s *State) Clone() *State {
	c := *s
	c.Backends, c.ClaimStores, c.ClaimSecrets = maps.Clone(s.Backends), slices.Clone(s.ClaimStores), maps.Clone(s.ClaimSecrets)
	return &c
}

// KindOf returns the kind of the backend with the given ID, or "" if the ID is unknown.
func (s *State) KindOf(id string) string { return s.Backends[id].Kind }

// ReadState decodes the state in a ConfigMap. A missing or unfilled ConfigMap yields an empty State.
func ReadState(cm *corev1.ConfigMap) (*State, error) {
	s := new(State)
	if cm == nil || cm.Data[stateKey] == "" {
		return s, nil
	}
	text := []byte(cm.Data[stateKey])
	// Decode the version first, because the other fields may differ between versions.
	var v struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(text, &v); err != nil {
		return nil, fmt.Errorf("read ConfigMap %s: %w", StateName, err)
	}
	if v.Version != stateVersion {
		return nil, fmt.Errorf("read ConfigMap %s: version %d, this program knows %d", StateName, v.Version, stateVersion)
	}
	if err := json.Unmarshal(text, s); err != nil {
		return nil, fmt.Errorf("read ConfigMap %s: %w", StateName, err)
	}
	return s, nil
}

// Write puts s into a ConfigMap, and reports whether that changed it.
func (s *State) Write(cm *corev1.ConfigMap) (changed bool, err error) {
	s.Version = stateVersion
	b, err := json.MarshalIndent(s, "", " ")
	if err != nil {
		return false, fmt.Errorf("write ConfigMap %s: %w", StateName, err)
	}
	if cm.Data[stateKey] == string(b) {
		return false, nil
	}
	cm.Data = map[string]string{stateKey: string(b)}
	return true, nil
}
