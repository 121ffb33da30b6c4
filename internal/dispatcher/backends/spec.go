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

// Spec says how a backend is reached. It is enough to open a backend that still has records when
// the configuration no longer names it. It holds no secrets, only the names of files and Secrets.
type Spec struct {
	Kind  string         `json:"kind"`
	NATS  manifest.NATS  `json:"nats,omitzero"`
	Kafka manifest.Kafka `json:"kafka,omitzero"`
}

// SpecOf returns the backend of a kind that a configuration describes.
func SpecOf(c *manifest.Config, kind string) Spec {
	s := Spec{Kind: kind}
	switch kind {
	case manifest.BackendKafka:
		s.Kafka = c.Kafka
	default:
		s.NATS = c.NATS // of the embedded server: how it stores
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

// Homes tells where the logs of a namespace belong, by the IDs of backends. Fill it
// with HomesOf: names are not made anew for each log.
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

// IDs returns the IDs of all backends that logs belong on.
func (h *Homes) IDs() []string {
	ids := []string{h.Default}
	for _, id := range h.Namespaces {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// ID names the place that records are in. Other credentials or storage settings do not change it.
func (s Spec) ID() string {
	var place []string
	switch s.Kind {
	case manifest.BackendNATS:
		for url := range strings.SplitSeq(s.NATS.URL, ",") {
			place = append(place, strings.TrimSpace(url))
		}
		// The same servers lead to more than one JetStream.
		if api := s.NATS.Domain + s.NATS.APIPrefix; api != "" {
			place = append(place, api)
		}
	case manifest.BackendKafka:
		place = slices.Clone(s.Kafka.Brokers)
	default:
		return s.Kind
	}
	slices.Sort(place)
	place = append(place, s.Kafka.TopicTemplate)
	sum := sha256.Sum256([]byte(strings.Join(place, "\x00")))
	return s.Kind + "-" + hex.EncodeToString(sum[:4])
}

// Open makes a connection to a backend.
type Open func(ctx context.Context, s Spec, logger *slog.Logger) (backend.Backend, error)

// Connect returns an Open for backends that are elsewhere; embedded opens the embedded backend.
// instance returns this process's name at the backend with an ID, which stays the same across
// restarts; "" is anonymous.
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
