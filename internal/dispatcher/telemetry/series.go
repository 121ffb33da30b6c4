package telemetry

import (
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
)

// hopSeries are the metrics in which a hop counts. To find them by their labels takes longer than
// all else that is noted of a hop, so they are cached.
type hopSeries struct {
	took     prometheus.Observer
	attempts prometheus.Counter
	meter    atomic.Pointer[meter] // for the history
	kind     hopKind
}

// hopKind is the cache key for a hop's labels. It has neither strings nor padding: a struct with
// either is hashed field by field, which takes several times as long.
type hopKind struct {
	channel      *channel.Channel
	subscription *channel.Subscription
	eventType    *string // as a label
	status       int
	leg, travel  int
	https        int // or 0
}

// maxHopSeries limits the cache. It also lets go of the objects of former tables.
const maxHopSeries = 1 << 14

type hopSeriesCache struct {
	known sync.Map // hopKind -> *hopSeries
	n     atomic.Int64
	// last has the latest series of some subscriptions, whose next hop is mostly of the same kind.
	last [256]atomic.Pointer[hopSeries]
}

// seriesOf finds the metrics in which h counts.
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
