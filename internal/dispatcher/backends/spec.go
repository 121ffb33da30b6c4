package backends

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Spec describes how to connect to a backend. It is self-contained, so a backend that still has records can be opened after it
// has left the configuration. It holds no secrets, only the names of files and Secrets.
type Spec struct {
	Kind  string         `json:"kind"`
	NATS  manifest.NATS  `json:"nats,omitzero"`
	Kafka manifest.Kafka `json:"kafka,omitzero"`
}

// SpecOf returns the Spec of the configured backend of the given kind.
func SpecOf(c *manifest.Config, kind string) Spec {
	s := Spec{Kind: kind}
	switch kind {
	case manifest.BackendKafka:
		s.Kafka = c.Kafka
	default:
		s.NATS = c.NATS // also for the embedded backend, which uses the storage settings in c.NATS
	}
	return s
}

// Specs returns the Specs of all backends that a configuration uses, by ID.
func Specs(c *manifest.Config) map[string]Spec {
	all := make(map[string]Spec)
	for _, kind := range c.Backends() {
		s := SpecOf(c, kind)
		all[s.ID()] = s
	}
	return all
}

// Homes maps each namespace to the ID of the backend that should store its logs. HomesOf computes the IDs once, so that they are
// not recomputed for each log.
type Homes struct {
	Default    string            `json:"default"`
	Namespaces map[string]string `json:"namespaces,omitempty"`
}

// HomesOf returns the Homes that a configuration sets.
func HomesOf(c *manifest.Config) Homes {
	ids := make(map[string]string)
	for _, kind := range c.Backends() {
		ids[kind] = SpecOf(c, kind).ID()
	}
	h := Homes{Default: ids[c.Backend]}
	for namespace, kind := range c.Namespaces {
		if h.Namespaces == nil {
			h.Namespaces = make(map[string]string, len(c.Namespaces))
		}
		h.Namespaces[namespace] = ids[kind]
	}
	return h
}

// Of returns the ID of the backend where the logs of a namespace belong.
func (h *Homes) Of(namespace string) string {
	if id := h.Namespaces[namespace]; id != "" {
		return id
	}
	return h.Default
}

// OfLog returns the ID of the backend where a log belongs, by the log's name.
func (h *Homes) OfLog(log string) string {
	namespace, _, _ := strings.Cut(log, "/")
	return h.Of(namespace)
}

// IDs returns the distinct backend IDs in h.
func (h *Homes) IDs() []string {
	ids := []string{h.Default}
	for _, id := range h.Namespaces {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// ID identifies where the backend stores its records. Changing credentials or storage settings does not change the ID.
func (s Spec) ID() string {
	var location []string
	switch s.Kind {
	case manifest.BackendNATS:
		for url := range strings.SplitSeq(s.NATS.URL, ",") {
			location = append(location, strings.TrimSpace(url))
		}
		// Include the domain and API prefix in the ID, because the same servers can lead to several separate JetStreams.
		if api := s.NATS.Domain + s.NATS.APIPrefix; api != "" {
			location = append(location, api)
		}
	case manifest.BackendKafka:
		location = slices.Clone(s.Kafka.Brokers)
	default:
		return s.Kind
	}
	slices.Sort(location)
	location = append(location, s.Kafka.TopicTemplate)
	sum := sha256.Sum256([]byte(strings.Join(location, "\x00")))
	return s.Kind + "-" + hex.EncodeToString(sum[:4])
}

// Open connects to a backend.
type Open func(ctx context.Context, s Spec, logger *slog.Logger) (backend.Backend, error)

// Connect returns a function that opens any kind of backend. For Kafka, that function calls instance(backendID) to get the name under which
// this process identifies itself. The name must stay the same across restarts. It may be "" if the process has no such name.
func Connect(embedded Open, kafka Kafka, instance func(id string) string) Open {
	return func(ctx context.Context, s Spec, logger *slog.Logger) (backend.Backend, error) {
		switch s.Kind {
		case manifest.BackendKafka:
			if kafka == nil {
				return nil, errNoKafka
			}
			return kafka(ctx, &s.Kafka, instance(s.ID()), logger)
		case manifest.BackendNATS:
			return NATS(ctx, &s.NATS, logger)
		case manifest.BackendEmbedded:
			return embedded(ctx, s, logger)
		}
		return nil, fmt.Errorf("this release has no backend of the kind %q: run the release that has named it", s.Kind)
	}
}
