package telemetry

import (
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
)

// hopSeries are the metric series that one delivery attempt updates. They are cached, because looking them up by label costs more
// than all the other bookkeeping for the attempt.
type hopSeries struct {
	took     prometheus.Observer
	attempts prometheus.Counter
	meter    atomic.Pointer[meter] // the step's meter, cached for History.hop
	kind     hopKind
}

// hopKind is the cache key for a set of metric labels. Keep it free of strings and padding. Otherwise Go hashes the struct field
// by field, which takes several times as long.
type hopKind struct {
	channel      *channel.Channel
	subscription *channel.Subscription
	eventType    *string // interned by types.label
	status       int
	leg, travel  int
	https        int // 1 for HTTPS, otherwise 0
}

// maxHopSeries is the size at which hopSeriesCache is cleared. Until then, the cache's keys keep outdated channels from being garbage
// collected.
const maxHopSeries = 1 << 14

type hopSeriesCache struct {
	known sync.Map // hopKind -> *hopSeries
	n     atomic.Int64
	// last is a small direct-mapped cache in front of the map above, indexed by a hash of the subscription and the kind of destination. It
	// usually hits, because consecutive deliveries tend to have the same labels.
	last [256]atomic.Pointer[hopSeries]
}

// seriesOf returns the metric series that h updates.
func (m *Metrics) seriesOf(h *channel.Hop) *hopSeries {
	kind := hopKind{channel: h.Channel, subscription: h.Subscription, status: h.Result.Status, leg: int(h.Leg), travel: int(h.Travel)}
	if strings.HasPrefix(h.Dest, "https:") {
		kind.https = 1
	}
	last := &m.series.last[(maphash.Comparable(seriesSeed, h.Subscription)+uint64(h.Leg))%uint64(len(m.series.last))]
	s := last.Load()
	if s != nil {
		if kind.eventType = s.kind.eventType; kind == s.kind && *kind.eventType == h.Event.Type {
			return s
		}
	}
	kind.eventType = m.types.label(h.Event.Type)
	if found := m.seriesOfKind(h, kind); found != s {
		s = found
		last.Store(s)
	}
	return s
}

var seriesSeed = maphash.MakeSeed()

func (m *Metrics) seriesOfKind(h *channel.Hop, kind hopKind) *hopSeries {
	if s, ok := m.series.known.Load(kind); ok {
		return s.(*hopSeries)
	}
	c, leg := h.Channel, h.Leg.String()
	s := &hopSeries{
		kind: kind,
		took: m.dispatch.WithLabelValues(c.Namespace, c.Name, leg,
			c.Name, c.Namespace, knativeStatus(h.Result.Status), knativeDestination(h.Subscription), *kind.eventType, scheme(h.Dest)),
		attempts: m.attempts.WithLabelValues(c.Namespace, c.Name, leg, h.Travel.String(), statusLabel(h.Result.Status)),
	}
	if m.series.n.Add(1) > maxHopSeries {
		m.series.known.Clear()
		m.series.n.Store(0)
	}
	m.series.known.Store(kind, s)
	return s
}
