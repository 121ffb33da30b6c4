package wire

import (
	"encoding/json"
	"errors"
	"fmt"
)

// Handshake is a sidecar's description of itself, as JSON.
type Handshake struct {
	// Pod is the id that routing slips for this sidecar must name: the pod's UID if known, or else an id that is new in each process.
	Pod string `json:"pod"`
	// Namespace is the pod's namespace. If empty, the sidecar does not know it, and accepts slips for any namespace.
	Namespace string `json:"namespace,omitempty"`
	// MinVersion and Version are the oldest and newest protocol versions that the sidecar supports.
	MinVersion int `json:"minVersion"`
	Version    int `json:"version"`
	// Ports lists the ports that the sidecar may call.
	Ports []uint16 `json:"ports"`
	// Claims is true if the sidecar has a folder for large payloads. Steps can then receive and return a file's URL instead of the data.
	Claims bool `json:"claims"`
	// Chooses is true if the sidecar supports Slip.Choose.
	Chooses bool `json:"chooses,omitempty"`
	// Carries is true if the sidecar can copy attributes from each step's input to its answer (Limits.Carry).
	Carries bool `json:"carries,omitempty"`
	// Orders is true if the sidecar supports Limits.SameKey and Limits.Deadline.
	Orders bool `json:"orders,omitempty"`
	// HTTPLinks is true if the sidecar supports Step.HTTPLink.
	HTTPLinks bool `json:"httpLinks,omitempty"`
	// Inline is the largest event data, in bytes, that the sidecar keeps in memory. Do not send more unless Claims is true.
	Inline int `json:"inline"`
	// MaxEventBytes is the largest event data, in bytes, that the sidecar accepts.
	MaxEventBytes int64 `json:"maxEventBytes"`
}

// ErrHandshake is wrapped by the errors of ParseHandshake.
var ErrHandshake = errors.New("handshake failed")

// ParseHandshake parses the body of a handshake response, which may have up to MaxHandshakeBytes. Any error, including
// ErrVersion, means that the sidecar cannot be used.
func ParseHandshake(body []byte) (*Handshake, error) {
	if len(body) > MaxHandshakeBytes {
		return nil, fmt.Errorf("%w: more than %d bytes", ErrHandshake, MaxHandshakeBytes)
	}
	h := new(Handshake)
	if err := json.Unmarshal(body, h); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHandshake, err)
	}
	switch {
	case !printable(h.Pod, 1, maxName):
		return nil, fmt.Errorf("%w: pod %.32q", ErrHandshake, h.Pod)
	case h.MinVersion > Version || h.Version < MinVersion:
		return nil, fmt.Errorf("%w: %w: it speaks %d to %d, this is %d to %d",
			ErrHandshake, ErrVersion, h.MinVersion, h.Version, MinVersion, Version)
	}
	return h, nil
}

// Allows reports whether the sidecar may call a port.
func (h *Handshake) Allows(port uint16) bool {
	for _, p := range h.Ports {
		if p == port {
			return true
		}
	}
	return false
}
